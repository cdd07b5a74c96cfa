package cmdutil

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestReadEachOverlapsTheRoundTripsAndKeepsTheOrder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var names []string
		for i := range 3 * readsMax {
			names = append(names, strconv.Itoa(i))
		}
		read := func(_ context.Context, name string) (string, error) {
			time.Sleep(time.Second)
			return name, nil
		}
		began := time.Now()
		results, err := ReadEach(t.Context(), names, read)
		require.NoError(t, err)
		require.Equal(t, names, results)
		require.Equal(t, 3*time.Second, time.Since(began))
	})
}

func TestReadEachEndsTheOtherReadsAtTheFirstError(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		failure := errors.New("failure")
		_, err := ReadEach(t.Context(), []string{"waits", "fails"}, func(ctx context.Context, name string) (int, error) {
			if name == "fails" {
				return 0, failure
			}
			<-ctx.Done()
			return 0, ctx.Err()
		})
		require.ErrorIs(t, err, failure)
	})
}
