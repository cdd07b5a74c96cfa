package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// found is what a member of a running cluster says about it.
type found struct {
	cluster uint64
	members []state.Member
}

func encodeMembers(members []state.Member) ([]byte, error) {
	list := &pb.MemberListResponse{}
	for _, m := range members {
		list.Members = append(list.Members, m.Proto())
	}
	return proto.Marshal(list)
}

// inquire asks the member at a peer URL.
func inquire(ctx context.Context, u string, secure peer.Secure) (found, error) {
	cluster, body, err := peer.Inquire(ctx, u, secure)
	if err != nil {
		return found{}, fmt.Errorf("%s: %w", u, err)
	}
	list := &pb.MemberListResponse{}
	if err := proto.Unmarshal(body, list); err != nil {
		return found{}, fmt.Errorf("%s: %w", u, err)
	}
	f := found{cluster: cluster}
	for _, m := range list.Members {
		f.members = append(f.members, state.Member{
			ID: m.ID, Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, Learner: m.IsLearner,
		})
	}
	return f, nil
}

// askPeers asks all urls at once and passes each answer to take, until take returns true or all have ended. It returns
// the first failure, if there was one.
func askPeers(ctx context.Context, urls []string, secure peer.Secure, take func(found) (done bool)) (failure error) {
	type answer struct {
		found
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer, len(urls))
	for _, u := range urls {
		go func() {
			f, err := inquire(ctx, u, secure)
			answers <- answer{f, err}
		}()
	}
	done := false
	for range urls {
		switch a := <-answers; {
		case done:
		case a.err != nil:
			failure = cmp.Or(failure, a.err)
		case take(a.found):
			done = true
			cancel() // the rest end now, and are waited for
		}
	}
	return failure
}

// firstAnswer returns the first answer from urls, or why there is none.
func firstAnswer(ctx context.Context, urls []string, secure peer.Secure) (first found, err error) {
	err = askPeers(ctx, urls, secure, func(f found) bool {
		first = f
		return true
	})
	if first.cluster != 0 {
		return first, nil
	}
	return first, cmp.Or(err, errors.New("no member to ask"))
}

// Ask returns the members as the first of the peers at urls to respond knows them.
func Ask(ctx context.Context, urls []string, secure peer.Secure) ([]state.Member, error) {
	f, err := firstAnswer(ctx, urls, secure)
	return f.members, err
}
