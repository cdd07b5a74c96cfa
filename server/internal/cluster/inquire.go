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

// peerView is the cluster as one peer knows it.
type peerView struct {
	cluster uint64
	members []state.Member
}

func memberProtos(members []state.Member) (list []*pb.Member) {
	for _, m := range members {
		list = append(list, m.Proto())
	}
	return list
}

// inquire asks the member at a peer URL.
func inquire(ctx context.Context, u string, secure peer.Secure) (peerView, error) {
	cluster, body, err := peer.Inquire(ctx, u, secure)
	if err != nil {
		return peerView{}, fmt.Errorf("%s: %w", u, err)
	}
	list := &pb.MemberListResponse{}
	if err := proto.Unmarshal(body, list); err != nil {
		return peerView{}, fmt.Errorf("%s: %w", u, err)
	}
	v := peerView{cluster: cluster}
	for _, m := range list.Members {
		v.members = append(v.members, state.Member{
			ID: m.ID, Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, Learner: m.IsLearner,
		})
	}
	return v, nil
}

// askPeers asks all urls at once and passes each response to take, until take returns true or all have ended. It returns
// the first failure, if there was one.
func askPeers(ctx context.Context, urls []string, secure peer.Secure, take func(peerView) (done bool)) (failure error) {
	type response struct {
		peerView
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	responses := make(chan response, len(urls))
	for _, u := range urls {
		go func() {
			v, err := inquire(ctx, u, secure)
			responses <- response{v, err}
		}()
	}
	done := false
	for range urls {
		switch a := <-responses; {
		case done:
		case a.err != nil:
			failure = cmp.Or(failure, a.err)
		case take(a.peerView):
			done = true
			cancel() // the others end now
		}
	}
	return failure
}

// firstResponse returns the first response from urls, or why there is none.
func firstResponse(ctx context.Context, urls []string, secure peer.Secure) (first peerView, err error) {
	err = askPeers(ctx, urls, secure, func(v peerView) bool {
		first = v
		return true
	})
	if first.cluster != 0 {
		return first, nil
	}
	return first, cmp.Or(err, errors.New("no member to ask"))
}

// Ask returns the members as the first of the peers at urls to respond knows them.
func Ask(ctx context.Context, urls []string, secure peer.Secure) ([]state.Member, error) {
	v, err := firstResponse(ctx, urls, secure)
	return v.members, err
}
