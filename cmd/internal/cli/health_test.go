package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// requireUnhealthyCluster checks that the commands that judge the cluster fail for a reason, and that the probe of one member passes.
func requireUnhealthyCluster(t *testing.T, c *servertest.Cluster, reason string) {
	t.Helper()
	sh := &shell{t, c.Endpoints()[0]}
	for _, command := range []string{"health --cluster", "endpoint health --cluster", "cluster-health"} {
		code, out, errOut := sh.run("", append(strings.Fields(command), "--timeout=1m")...)
		require.Equal(t, cmdutil.ExitError, code, command)
		require.Contains(t, out, reason, "%s: %s", command, errOut)
	}
	require.Contains(t, sh.must("", "health", "--timeout=1m"), " is healthy: ")
}

func TestClusterIsUnhealthyWithAMemberThatNeverStarted(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.One(t)
		c.Announce(true)
		requireUnhealthyCluster(t, c, "is unhealthy: it has not started yet")
	})
}

func TestClusterIsHealthyWithALearner(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.One(t)
		c.Add(true)
		sh := &shell{t, c.Endpoints()[0]}
		id := cmdutil.HexID(c.Member(1).ID()).String()
		code, out, errOut := sh.run("", "health", "--cluster", "--timeout=1m")
		require.Equal(t, cmdutil.ExitOK, code)
		require.Regexp(t, `^(\S+ is healthy: took = \S+\n){2}$`, out)
		require.Contains(t, errOut, "member "+id+" (m1) is a learner")
		require.Contains(t, errOut, "can bear 0 failures (voters: 1)")
		require.Contains(t, sh.must("", "health", "--cluster", "--output=json"),
			`"voters":1,"failure_tolerance":0,"learners":[{"id":"`+id+`","name":"m1"}]`)
	})
}

func TestClusterIsUnhealthyWithAnAlarm(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.One(t)
		raiseAlarm(t, c.Endpoints()[0], pb.AlarmType_NOSPACE)
		requireUnhealthyCluster(t, c, "NOSPACE")
	})
}

func TestHealthOfNobody(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		address := memnet.Addr(t)
		code, out, errOut := runApp(t, nil, "health", "--timeout=300ms", "--endpoints="+address)
		require.Equal(t, cmdutil.ExitError, code)
		require.Contains(t, out, address+" is unhealthy: ")
		require.Equal(t, "latchkey: 1 of 1 endpoints are not healthy\n", errOut)
	})
}

func raiseAlarm(t *testing.T, endpoint string, alarm pb.AlarmType) {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+endpoint,
		grpc.WithContextDialer(memnet.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer func() { _ = conn.Close() }()
	// Unlike a member's own alarm, this one stays until it is disarmed.
	_, err = pb.NewMaintenanceClient(conn).Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: alarm})
	require.NoError(t, err)
}
