package console

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestAnOpenTabLetsTheServerShutDown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		web := serve(t, open(t, servertest.One(t).Client(), Config{}).handler)
		defer web.Close()
		stream := openEvents(t.Context(), t, web, "/queues")
		require.NoError(t, web.Config.Shutdown(t.Context()))
		_, err := io.ReadAll(stream)
		require.NoError(t, err)
	})
}
