package server_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestMetricsHaveTheFreeDiskSpace(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		for _, endpoint := range servertest.Three(t).Endpoints() {
			_, metrics := requestHTTP(t, false, "http://"+endpoint+"/metrics", "")
			require.Regexp(t, `(?m)^latchkey_disk_free_bytes [1-9]`, metrics)
		}
	})
}
