package web_test

import (
	"io"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc/grpclog"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func TestMain(m *testing.M) {
	testrun.Overlap()
	testrun.TempInMemory()
	// etcd's generated gateway logs an error for each stream that a test has refused.
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	goleak.VerifyTestMain(m)
}

// inBubble runs f in virtual time. Then it waits for net/http, which lingers for half a second on a connection whose
// request it has not read to the end.
func inBubble(t *testing.T, f func(*testing.T)) {
	bubble.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Second) })
		f(t)
	})
}
