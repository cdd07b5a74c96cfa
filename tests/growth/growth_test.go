package growth_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/crowd"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestMain(m *testing.M) {
	testrun.TempInMemory()
	goleak.VerifyTestMain(m)
}

// At four times the callers, each of them receives less than twice the bytes. Quadratic growth would make that four times.
func TestBytesGrowWithTheCallers(t *testing.T) {
	for _, w := range crowd.Workloads {
		for _, apart := range testrun.Size([]bool{false}, []bool{false, true}, []bool{false, true}) { // clients take CPU time
			if w.Limited || apart && w.LimitedApart {
				continue
			}
			t.Run(fmt.Sprintf("%s/apart=%t", w.Name, apart), func(t *testing.T) {
				t.Parallel()
				bubble.Test(t, func(t *testing.T) { compareSizes(t, w, apart) })
			})
		}
	}
}

func compareSizes(t *testing.T, w crowd.Workload, apart bool) {
	const small, large = 40, 160
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	endpoints := fixture.Start(t).Endpoints()
	conf := client.Config{Endpoints: endpoints, Dialer: memnet.DialerFor(endpoints), Logger: slog.New(slog.DiscardHandler)}
	each := func(size int) int64 {
		received, err := w.Run(ctx, crowd.Setup{Config: conf, Name: fmt.Sprint("job", size), Size: size, Apart: apart})
		require.NoError(t, err)
		return received / int64(size)
	}
	few, many := each(small), each(large)
	t.Logf("bytes for each of %d callers: %d; of %d: %d", small, few, large, many)
	require.Less(t, many, 2*few)
}
