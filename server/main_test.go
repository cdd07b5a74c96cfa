package server_test

import (
	"io"
	"os"
	"testing"

	"go.uber.org/goleak"
	"google.golang.org/grpc/grpclog"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// A test in real time is serial if it keeps the CPUs or the disk busy, uses process-wide state, needs a leader
// that stays, or listens again on a port that servertest has not reserved.
func TestMain(m *testing.M) {
	if os.Getenv(crowdVariable) != "" { // this is a helper of a test
		if err := crowd(); err != nil {
			panic(err)
		}
		return
	}
	// etcd's generated gateway logs an error for each JSON stream that a member refuses.
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	testrun.Overlap()
	testrun.TempInMemory()
	testrun.ExamplesNeedRealTime()
	goleak.VerifyTestMain(m)
}
