package rpc

import (
	"context"
	"log/slog"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Custodian looks after what the member has on its disk.
type Custodian interface {
	// HashKV hashes the versions up to a revision, 0 for the current one, as
	// etcd does. state.ErrCompacted, state.ErrFutureRevision.
	HashKV(ctx context.Context, rev int64) (rpcresult.KVHash, error)
	// Hash hashes everything that members have in common, and tells the
	// revision.
	Hash(ctx context.Context) (sum uint32, rev int64, err error)
	// Snapshot begins a copy of the checkpoint, with all that was applied
	// before the call. The caller closes it.
	Snapshot(ctx context.Context) (rpcresult.Snapshot, error)
}

// Maintenance serves status, alarms, hashes, snapshots and the announcement of
// a downgrade.
type Maintenance struct {
	// Accounts, unless nil, returns the largest accounts if the caller may see them.
	Accounts func(context.Context) []admission.AccountUsage
	// ConfirmCurrent returns nil once the member has every write that was acknowledged before the call. Snapshot needs it.
	ConfirmCurrent func(context.Context) error
	// Shrink returns the checkpoint's free space to the file system. Defragment needs it.
	Shrink func(context.Context) error

	store     Store
	node      Node
	custodian Custodian
	mover     Mover
	slots     snapshotSlots
	log       *slog.Logger
	pb.UnimplementedMaintenanceServer
}

// NewMaintenance returns the Maintenance service.
func NewMaintenance(store Store, node Node, custodian Custodian, mover Mover, log *slog.Logger) *Maintenance {
	return &Maintenance{store: store, node: node, custodian: custodian, mover: mover, slots: newSnapshotSlots(), log: log}
}

// emptyStoreBytes is the size in use of a store without keys. etcd's tools divide by
// dbSizeInUse and by dbSize, and expect 0 < dbSizeInUse <= dbSize.
const emptyStoreBytes = 512

// Status tells what this member knows of itself and of the leader; it asks
// nobody and always answers.
func (s *Maintenance) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	st := s.node.Status()
	md := statusMetadata(st)
	if s.Accounts != nil {
		for _, a := range s.Accounts(ctx) {
			md.Append(latchkeyv1.LargestAccount, a.HeaderValue())
		}
	}
	_ = grpc.SetHeader(ctx, md) // it fails only if an interceptor has sent the header already
	inUse := st.LiveBytes + emptyStoreBytes
	resp := &pb.StatusResponse{
		Header:           newHeader(s.store),
		Version:          st.EtcdVersion,
		DbSize:           max(st.FileBytes, inUse),
		Leader:           st.Leader,
		RaftIndex:        st.Commit,
		RaftTerm:         st.Term,
		RaftAppliedIndex: st.Applied,
		DbSizeInUse:      inUse,
		IsLearner:        st.Learner,
		StorageVersion:   st.DataVersion,
		DbSizeQuota:      st.QuotaBytes,
		DowngradeInfo:    &pb.DowngradeInfo{Enabled: st.Downgrade != "", TargetVersion: st.Downgrade},
	}
	if st.Leader == 0 {
		resp.Errors = append(resp.Errors, "etcdserver: "+rpcresult.ErrNoLeader.Error())
	}
	for _, a := range st.Alarms {
		if a.Affects(resp.Header.MemberId) {
			resp.Errors = append(resp.Errors, a.Message().String())
		}
	}
	return resp, nil
}

// statusMetadata is the part of a status that etcd's response has no fields for.
func statusMetadata(st Status) metadata.MD {
	md := metadata.Pairs(latchkeyv1.MemberVersion, st.LatchkeyVersion, latchkeyv1.ClusterVersion, strconv.Itoa(st.ClusterVersion))
	if st.BackupInterval != 0 {
		md.Set(latchkeyv1.BackupInterval, strconv.FormatInt(st.BackupInterval.Milliseconds(), 10))
	}
	if st.HasBackup {
		md.Set(latchkeyv1.BackupAge, strconv.FormatInt(st.BackupAge.Milliseconds(), 10))
	}
	for _, c := range st.Certificates {
		md.Append(latchkeyv1.CertificateExpiry, c.Use+"="+strconv.FormatInt(c.At.Unix(), 10))
	}
	for _, id := range st.Connected {
		md.Append(latchkeyv1.ConnectedMember, strconv.FormatUint(id, 10))
	}
	return md
}

// Alarm lists, activates or deactivates alarms. A list has every change that
// was answered before it.
func (s *Maintenance) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	if r.Action != pb.AlarmRequest_GET {
		return propose[*pb.AlarmResponse](ctx, s.store, state.Command{Kind: state.KindAlarm, Request: r})
	}
	if _, err := s.store.Read(ctx); err != nil {
		return nil, wireError(err)
	}
	resp := &pb.AlarmResponse{Header: newHeader(s.store)}
	for _, a := range s.node.Status().Alarms {
		if r.Alarm == pb.AlarmType_NONE || r.Alarm == a.Type {
			resp.Alarms = append(resp.Alarms, a.Message())
		}
	}
	return resp, nil
}

// Defragment shrinks this member's checkpoint. The member keeps serving meanwhile.
func (s *Maintenance) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	if err := s.Shrink(ctx); err != nil {
		return nil, wireError(err)
	}
	return &pb.DefragmentResponse{}, nil
}

// Hash hashes all of the checkpoint.
func (s *Maintenance) Hash(ctx context.Context, _ *pb.HashRequest) (*pb.HashResponse, error) {
	sum, rev, err := s.custodian.Hash(ctx)
	if err != nil {
		return nil, wireError(err)
	}
	resp := &pb.HashResponse{Header: &pb.ResponseHeader{Revision: rev}, Hash: sum}
	s.store.FillHeader(resp.Header)
	return resp, nil
}

// HashKV hashes the versions of all keys up to a revision.
func (s *Maintenance) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	h, err := s.custodian.HashKV(ctx, r.Revision)
	if err != nil {
		return nil, wireError(err)
	}
	resp := &pb.HashKVResponse{
		Header: &pb.ResponseHeader{Revision: h.Current}, Hash: h.Hash, CompactRevision: h.Compact, HashRevision: h.Revision,
	}
	s.store.FillHeader(resp.Header)
	return resp, nil
}
