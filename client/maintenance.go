package client

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client/internal/conn"
)

// The RPCs of this file.
var (
	methodAlarm      = method{full: pb.Maintenance_Alarm_FullMethodName, name: "alarm"}
	methodAlarmList  = method{full: pb.Maintenance_Alarm_FullMethodName, name: "list alarms", read: true}
	methodDefragment = method{full: pb.Maintenance_Defragment_FullMethodName, name: "defragment", read: true, local: true}
	methodHashKV     = method{full: pb.Maintenance_HashKV_FullMethodName, name: "hash", read: true, local: true}
	methodSnapshot   = method{full: pb.Maintenance_Snapshot_FullMethodName, name: "snapshot", read: true, local: true}
	streamSnapshot   = &pb.Maintenance_ServiceDesc.Streams[0]
)

// AlarmType is the kind of an alarm.
type AlarmType int32

const (
	// AlarmNoSpace means that a member's data exceeds its quota. Only reads and deletes are accepted.
	AlarmNoSpace = AlarmType(pb.AlarmType_NOSPACE)
	// AlarmCorrupt means that members hold different data.
	AlarmCorrupt = AlarmType(pb.AlarmType_CORRUPT)
)

// String returns etcd's name of the type.
func (t AlarmType) String() string { return pb.AlarmType(t).String() }

// Alarm is an active alarm.
type Alarm struct {
	Member uint64 // the affected member; 0 for all
	Type   AlarmType
}

// KVHash is one member's hash of all key versions up to a revision.
type KVHash struct {
	Endpoint string
	MemberID uint64
	Hash     uint32
	Revision Revision // up to which versions are hashed
	Compact  Revision // compaction revision, or -1; hashes are comparable only if it is equal
}

// Alarms lists the active alarms. The read is linearizable. It is a request.
func (c *Client) Alarms(ctx context.Context) ([]Alarm, error) {
	var resp pb.AlarmResponse
	if err := c.core.call(ctx, methodAlarmList, &pb.AlarmRequest{Action: pb.AlarmRequest_GET}, &resp); err != nil {
		return nil, err
	}
	var out []Alarm
	for _, a := range resp.Alarms {
		out = append(out, Alarm{Member: a.MemberID, Type: AlarmType(a.Alarm)})
	}
	return out, nil
}

// Disarm clears an alarm. The alarm is raised again if its cause remains. Clearing an inactive alarm is harmless, so
// Disarm retries after an uncertain outcome. It is a request.
func (c *Client) Disarm(ctx context.Context, a Alarm) error {
	req := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.Member, Alarm: pb.AlarmType(a.Type)}
	var resp pb.AlarmResponse
	return c.core.callRepeatable(ctx, methodAlarm, req, &resp, nil)
}

// Defragment asks the member at endpoint (see [Client.Status]) to return the free space of its database file to the file
// system. A Latchkey member keeps serving, and an etcd member serves no requests until it has finished. Both go on if ctx
// ends meanwhile. It is a request, and a long one: see Config.RequestTimeout.
func (c *Client) Defragment(ctx context.Context, endpoint string) error {
	var resp pb.DefragmentResponse
	_, err := c.core.ask(ctx, endpoint, methodDefragment.long(ctx), &pb.DefragmentRequest{}, &resp)
	return err
}

// HashKV returns the hash of all key versions up to rev on the member at endpoint (see [Client.Status]). Zero means the
// current revision. Errors include [ErrCompacted] and [ErrFutureRevision]. It is a request, and a long one: see
// Config.RequestTimeout.
func (c *Client) HashKV(ctx context.Context, endpoint string, rev Revision) (KVHash, error) {
	var resp pb.HashKVResponse
	name, err := c.core.ask(ctx, endpoint, methodHashKV.long(ctx), &pb.HashKVRequest{Revision: int64(rev)}, &resp)
	if err != nil {
		return KVHash{}, err
	}
	rev = cmp.Or(Revision(resp.HashRevision), rev, revisionOf(resp.Header)) // older versions of etcd leave the first out
	return KVHash{
		Endpoint: name, MemberID: resp.Header.GetMemberId(), Hash: resp.Hash,
		Revision: rev, Compact: Revision(resp.CompactRevision),
	}, nil
}

// ask sends a request to one endpoint only, and returns its name.
func (co *core) ask(ctx context.Context, endpoint string, m method, req, resp proto.Message) (string, error) {
	ep, err := co.named(endpoint, m)
	if err != nil {
		return "", err
	}
	return ep.Name(), co.askAt(ctx, ep, m, req, resp)
}

// named returns the endpoint at which the caller wants to call m.
func (co *core) named(endpoint string, m method) (*conn.Endpoint, error) {
	if co.ctx.Err() != nil {
		return nil, &Error{Op: m.name, Kind: ErrClosed}
	}
	ep := co.pool.Named(endpoint)
	if ep == nil {
		return nil, &Error{Op: m.name, Endpoint: endpoint, Kind: ErrInvalid, Message: "not an endpoint of this client"}
	}
	return ep, nil
}

// askAt makes one attempt at ep, whichever cluster it leads to.
func (co *core) askAt(ctx context.Context, ep *conn.Endpoint, m method, req, resp proto.Message) error {
	ctx, cancel := co.bounded(ctx)
	defer cancel()
	ctx = co.attemptContext(ctx, ep, m)
	r := conn.Request{Method: m.full, Body: req, Once: !m.read, Long: m.longCaller != nil, AnyCluster: true, Header: m.header}
	if _, err := co.attempt(ctx, ep, r, resp); err != nil {
		e := judge(m, ep.Name(), true, err)
		if ctx.Err() != nil {
			e.endedBy(ctx)
		}
		return e
	}
	return nil
}

// errSnapshotDamaged: what arrived is not what was sent.
var errSnapshotDamaged = errors.New("snapshot is truncated or does not match its checksum")

// Snapshot writes a copy of a member's data to w and returns the number of bytes written. The copy holds everything
// that the member had applied at the time of the call, ends with its SHA-256, and can be restored by `latchkey
// snapshot` or etcdutl. After an error, discard what was written. Only ctx limits the call; RequestTimeout does not
// apply. It is a wait.
func (c *Client) Snapshot(ctx context.Context, w io.Writer) (int64, error) {
	co := c.core
	if co.ctx.Err() != nil {
		return 0, &Error{Op: methodSnapshot.name, Kind: ErrClosed}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ep, err := co.pool.Pick(ctx)
	if err != nil {
		return 0, unavailable(methodSnapshot, err, nil)
	}
	defer ep.Protect()()
	n, err := co.receiveSnapshot(ctx, ep, w)
	var writing *writeError
	switch {
	case err == nil:
		return n, nil
	case errors.As(err, &writing):
		return n, writing.err
	case errors.Is(err, errSnapshotDamaged):
		return n, &Error{Op: methodSnapshot.name, Endpoint: ep.Name(), Message: errSnapshotDamaged.Error()}
	}
	e := judge(methodSnapshot, ep.Name(), true, ep.ExplainHang(err))
	if ctx.Err() != nil {
		e.endedBy(ctx)
	}
	return n, e
}

// writeError tells what the caller's writer said from what the member said.
type writeError struct{ err error }

func (e *writeError) Error() string { return e.err.Error() }

func (co *core) receiveSnapshot(ctx context.Context, ep *conn.Endpoint, w io.Writer) (n int64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := co.transport.Stream(ctx, ep, streamSnapshot, methodSnapshot.full)
	if err != nil {
		return 0, err
	}
	if err := stream.SendMsg(&pb.SnapshotRequest{}); err != nil {
		return 0, streamError(stream, cancel, err)
	}
	if err := stream.CloseSend(); err != nil {
		return 0, err
	}
	sum := sha256.New()
	var held []byte // the last part, which may be the checksum
	for {
		var resp pb.SnapshotResponse
		// The member owes a response only while the stream is read. A proxy may hold up a connection, and its health
		// checks, behind a stream that waits for w.
		received := ep.TrackStream()
		err := stream.RecvMsg(&resp)
		received()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return n, err
		}
		ep.Heard()
		sum.Write(held) // a hash never fails
		held = resp.Blob
		k, err := w.Write(held)
		n += int64(k)
		if err != nil {
			return n, &writeError{err}
		}
	}
	if len(held) != sha256.Size || string(sum.Sum(nil)) != string(held) {
		return n, errSnapshotDamaged
	}
	return n, nil
}
