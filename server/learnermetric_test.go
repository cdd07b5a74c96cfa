package server_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// A learner that has never started cannot be scraped, so the others report it.
func TestMetricsNameALearnerThatNeverStarted(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t, loose)
		endpoint := c.Endpoints()[0]
		member := dial(t, endpoint)
		added, err := member.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}, IsLearner: true})
		require.NoError(t, err)
		series := func(id uint64) string { return fmt.Sprintf(`latchkey_member_is_learner{member="%x"}`, id) }

		_, metrics := requestHTTP(t, false, "http://"+endpoint+"/metrics", "")
		require.Contains(t, metrics, series(added.Member.ID)+" 1\n")
		require.Contains(t, metrics, series(added.Header.MemberId)+" 0\n")

		_, err = member.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: added.Member.ID})
		require.NoError(t, err)
		_, metrics = requestHTTP(t, false, "http://"+endpoint+"/metrics", "")
		require.NotContains(t, metrics, series(added.Member.ID))
	})
}
