package compatibility_test

import (
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
)

func TestMain(m *testing.M) {
	clearNeverDone()
	testrun.TempInMemory()
	interoptest.Main(m)
}

// side is one of the two servers that a test compares, with raw gRPC clients:
// what goes over the wire is exactly what the test says.
type side struct {
	cluster *harness.Cluster
	conn    *grpc.ClientConn
	kv      pb.KVClient
	lease   pb.LeaseClient
	watch   pb.WatchClient
	maint   pb.MaintenanceClient
	members pb.ClusterClient
	called  *calledMethods
}

// startSide starts a new cluster of the kind for the test.
func startSide(t *testing.T, kind string, members int, flags ...string) *side {
	t.Helper()
	return connect(t, interoptest.Start(t, kind, members, flags...))
}

// connect returns raw clients of a cluster's first member.
func connect(t *testing.T, c *harness.Cluster) *side {
	t.Helper()
	called := &calledMethods{methods: make(map[string]bool)}
	conn := interoptest.Dial(t, c, grpc.WithUnaryInterceptor(called.unary), grpc.WithStreamInterceptor(called.stream))
	return &side{
		cluster: c,
		conn:    conn,
		kv:      pb.NewKVClient(conn),
		lease:   pb.NewLeaseClient(conn),
		watch:   pb.NewWatchClient(conn),
		maint:   pb.NewMaintenanceClient(conn),
		members: pb.NewClusterClient(conn),
		called:  called,
	}
}

// startBoth starts the reference and the subject with the same flags.
func startBoth(t *testing.T, members int, flags ...string) (reference, subject *side) {
	t.Helper()
	var wg sync.WaitGroup
	var sides [2]*side
	for i, kind := range []string{*interoptest.Reference, *interoptest.Subject} {
		wg.Go(func() { sides[i] = startSide(t, kind, members, flags...) })
	}
	wg.Wait()
	if t.Failed() {
		t.FailNow()
	}
	interoptest.AwaitVersion(t, sides[0].maint)
	return sides[0], sides[1]
}
