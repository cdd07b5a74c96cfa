package conn

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client/internal/pipe"
)

// observation is what a member reported about its cluster. Its id is 0 if the member did not identify itself.
type observation struct {
	position
	ep         *Endpoint
	generation uint64
	proxied    bool     // a proxy forwards each request separately
	etcdProxy  bool     // that proxy is etcd grpc-proxy
	advertised []string // the voting members' client URLs
	members    string   // a digest of the member list, if that was read linearizably

	err     error // why the observation is not linearizable; it then has the cluster's id at most
	refusal error // the member's final response, if it would not identify itself
}

// prober asks members about their cluster. It keeps no state.
type prober struct {
	transport Transport
	errors    Errors
	measure   func(sent time.Time) // is called after the response to a request that needs a quorum
}

func statusRequest() Request {
	return Request{Method: pb.Maintenance_Status_FullMethodName, Body: &pb.StatusRequest{}}
}

// RevisionRequest is a linearizable read of the revision that needs no permission: an empty transaction.
func RevisionRequest() Request {
	return Request{Method: pb.KV_Txn_FullMethodName, Body: &pb.TxnRequest{}, Leader: true}
}

// Probe marks the requests of a context as the client's own, not its caller's.
func Probe(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, latchkeyv1.Probe, "true")
}

// call sends a request on the connection that o is about, and on no later one.
func (p prober) call(ctx context.Context, o *observation, r Request, resp proto.Message) error {
	r.probe, r.generation = true, o.generation
	sent := time.Now()
	_, err := p.transport.Unary(Probe(ctx), o.ep, r, resp)
	if err == nil && r.needsQuorum() {
		p.measure(sent)
	}
	return err
}

// refused reports whether err is a member's final response, as opposed to a failure to get one.
func (p prober) refused(err error) bool { return err != nil && p.errors.Classify(err) != Failed }

// observe returns a position that is not older than the call. If the member cannot give one within limit (0 for none), as
// without a leader, it asks for the cluster's id only.
func (p prober) observe(ctx context.Context, ep *Endpoint, limit time.Duration) observation {
	o := p.locate(ctx, ep, limit)
	if o.err == nil || o.refusal != nil || ctx.Err() != nil {
		return o
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := p.list(ctx, &o, false)
	if p.refused(err) {
		o.refusal = err
	} else if o.id == 0 { // a learner, or a gRPC proxy
		var st pb.StatusResponse
		if p.call(ctx, &o, statusRequest(), &st) == nil {
			o.id = st.GetHeader().GetClusterId()
		}
	}
	return o
}

// locate makes a linearizable observation within limit.
func (p prober) locate(ctx context.Context, ep *Endpoint, limit time.Duration) observation {
	ctx, cancel := within(ctx, limit)
	defer cancel()
	o := observation{ep: ep, generation: ep.generation.Load()}
	list, err := p.list(ctx, &o, true)
	if err == nil {
		err = p.readPosition(ctx, &o, list)
	}
	if err == nil && o.id == 0 {
		err = status.Error(codes.Unimplemented, "the server reports no cluster id")
	}
	if o.err = err; err != nil {
		o.position = position{}
	}
	if p.refused(err) {
		o.refusal = err
	}
	return o
}

// list reads the member list, and stores the cluster's id and the advertised URLs in o.
func (p prober) list(ctx context.Context, o *observation, linearizable bool) (*pb.MemberListResponse, error) {
	var list pb.MemberListResponse
	var header metadata.MD
	body := &pb.MemberListRequest{Linearizable: linearizable}
	if err := p.call(ctx, o, Request{Method: pb.Cluster_MemberList_FullMethodName, Body: body, Leader: linearizable, Header: &header}, &list); err != nil {
		return nil, err
	}
	o.clusterID = clusterID{id: list.GetHeader().GetClusterId(), identity: strings.Join(header.Get(latchkeyv1.ClusterIdentity), "")}
	o.etcdProxy = o.id == 0 // it lists itself, without a response header
	o.proxied = o.etcdProxy || pipe.ViaProxy(header)
	o.advertised = nil
	for _, m := range list.Members {
		if !m.IsLearner {
			o.advertised = append(o.advertised, m.ClientURLs...)
		}
	}
	return &list, nil
}

// readPosition completes o after a linearizable member list. The status is recent only if the same member has just served
// that list: a gRPC proxy may ask another one, and etcd 3.4 ignores the Linearizable field. Then, and for a user who may
// not call Status, an empty transaction gives the revision and the term.
func (p prober) readPosition(ctx context.Context, o *observation, list *pb.MemberListResponse) error {
	var st pb.StatusResponse
	err := p.call(ctx, o, statusRequest(), &st)
	if err != nil && !p.refused(err) {
		return err
	}
	if err == nil && o.id != 0 && st.GetHeader().GetMemberId() == list.GetHeader().GetMemberId() && !strings.HasPrefix(st.Version, "3.4.") {
		o.revision, o.index, o.members = st.GetHeader().GetRevision(), st.RaftIndex, digest(list.Members)
		return nil
	}
	var txn pb.TxnResponse
	if err := p.call(ctx, o, RevisionRequest(), &txn); err != nil && !p.refused(err) {
		return err
	}
	o.revision, o.term = txn.GetHeader().GetRevision(), txn.GetHeader().GetRaftTerm()
	o.id = cmp.Or(o.id, txn.GetHeader().GetClusterId(), st.GetHeader().GetClusterId())
	return nil
}

func digest(members []*pb.Member) string {
	lines := make([]string, len(members))
	for i, m := range members {
		lines[i] = fmt.Sprint(m.ID, m.Name, m.ClientURLs)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// interleave observes other and then first's endpoint again. In one cluster the three positions are in order. It returns
// the observation of other and whether it fits; ok is false if either member did not respond.
func (p prober) interleave(ctx context.Context, first observation, other *Endpoint) (middle observation, same, ok bool) {
	if middle = p.locate(ctx, other, probeTimeout); middle.err != nil {
		return middle, false, false
	}
	last := p.locate(ctx, first.ep, probeTimeout)
	if last.err != nil || last.generation != first.generation {
		return middle, false, false
	}
	ordered := discontinuity(first.position, 0, middle.position) == "" && discontinuity(middle.position, 0, last.position) == ""
	otherMembers := first.members != "" && middle.members != "" && first.members == last.members && first.members != middle.members
	return middle, ordered && !otherMembers, true
}

// hasLease reports whether the observed cluster has a lease.
func (p prober) hasLease(ctx context.Context, o observation, id int64) (bool, error) {
	var resp pb.LeaseTimeToLiveResponse
	r := Request{Method: pb.Lease_LeaseTimeToLive_FullMethodName, Body: &pb.LeaseTimeToLiveRequest{ID: id}, Leader: true}
	err := p.call(ctx, &o, r, &resp)
	return resp.GrantedTTL > 0, err
}
