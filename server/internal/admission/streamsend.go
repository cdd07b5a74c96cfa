package admission

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

const (
	// queuedMessageBytes is what gRPC takes for a message that waits to be written, beside its bytes.
	queuedMessageBytes = 256
	// queueBytes is how much gRPC queues for a stream before it blocks the sender.
	queueBytes = 64 << 10
	// runBytes is how much of a run of messages is tracked as one. It is less than queueBytes, so a sender that is blocked has
	// a tracked message, by which it is found to be unread.
	runBytes = queueBytes / 2
	// shortMessageBytes is the memory up to which a stream that is read gets a message whatever its account holds.
	shortMessageBytes = 16 << 10
	// archiveStepBytes is the memory for one batch of events from the checkpoint: their versions and their encodings.
	archiveStepBytes = 2 << 20
)

// sending is the part of a stream that its sending goroutine owns, like call.held, which is what has been paid for the next
// messages.
type sending struct {
	// Of the messages since the last one that was tracked: their memory without shared events, and their size.
	unpaid, untracked int64
	step              fairshare.Hold // see BeginStep
}

// awaitWritten waits until fewer than bytes of the stream's tracked messages are unwritten.
func (s *Stream) awaitWritten(bytes int64) error {
	for s.unwritten.Load() >= bytes {
		select {
		case <-s.written:
		case <-s.Done():
			return contextStatus(s.Err())
		}
	}
	return nil
}

// BeginStep waits until a watch stream may build more messages: its client has taken the earlier ones, and there is memory for
// events that are read from the checkpoint. The caller calls EndStep. s may be nil.
func (s *Stream) BeginStep(readsArchive bool) error {
	if s == nil {
		return nil
	}
	if err := s.awaitWritten(queueBytes); err != nil || !readsArchive {
		return err
	}
	a := s.account.Load()
	s.step = a.Hold(fairshare.Events)
	return s.take(&s.step, a.clamp(fairshare.Events, archiveStepBytes), errStreamsFull)
}

// EndStep ends what BeginStep began. s may be nil.
func (s *Stream) EndStep() {
	if s != nil {
		s.step.Release()
	}
}

// ReserveEvents waits for the memory of a run of messages that are about to be built: private bytes, and events that they refer
// to. s may be nil.
func (s *Stream) ReserveEvents(messages int, private int64, shared [][]byte) error {
	if s == nil || s.weight == jsonWeight { // each JSON message is a copy, and is paid for when it is sent
		return nil
	}
	cost := private + int64(messages)*queuedMessageBytes + s.account.Load().events.missing(shared)
	if cost < smallBytes {
		return nil
	}
	return s.pay(cost)
}

// pay puts the memory of messages into held, unless that has some.
func (s *Stream) pay(cost int64) error {
	if s.held.Amount() > 0 {
		return nil
	}
	a := s.account.Load()
	s.held = a.Hold(s.kind)
	switch decideSend(s.kind, cost, s.step.Amount() > 0) {
	case sendAtOnce:
	case sendInTurn:
		return s.take(&s.held, a.clamp(s.kind, cost), errStreamsFull)
	case sendAfterOwn:
		if s.held.Grow(cost) {
			return nil
		}
		if err := s.awaitWritten(1); err != nil {
			return err
		}
	}
	s.held.Resize(cost)
	return nil
}

// SendMsg implements grpc.ServerStream. gRPC writes a stream's messages in order, so one tracked message stands for the small
// ones before it.
func (s *Stream) SendMsg(m any) error {
	var out outgoing
	var parts Encoded
	switch m := m.(type) {
	case *Encoded:
		out.encoded = m.Buffers
		out.size = out.encoded.Len()
		parts = *m
	case proto.Message:
		out.Message = m
		out.size = proto.Size(m)
	}
	if out.Message != nil || s.weight == jsonWeight {
		parts = Encoded{PrivateBytes: s.weight * int64(out.size)}
	}
	s.unpaid += parts.PrivateBytes + queuedMessageBytes
	s.untracked += int64(out.size) + queuedMessageBytes
	if !parts.Followed {
		defer s.held.Release()
	}
	if !needsReceipt(s.unpaid, s.untracked, parts.Followed) {
		return s.ServerStream.SendMsg(m)
	}
	if err := s.pay(s.unpaid); err != nil {
		return err
	}
	out.receipt = s.track(parts.Shared, out.Message != nil)
	err := s.ServerStream.SendMsg(new(out))
	if err != nil || s.Err() != nil {
		out.receipt.release()
	}
	return err
}

// track moves the cost of the untracked messages to the last of them, which refers to the shared events.
func (s *Stream) track(shared [][]byte, response bool) *receipt {
	cost := messageCost{
		held: s.held.Split(s.unpaid), response: response,
		stream: s, bytes: s.untracked, shared: &s.account.Load().events, events: shared,
	}
	cost.held.Resize(s.unpaid)
	cost.shared.refer(shared, 1)
	s.unwritten.Add(s.untracked)
	s.unpaid = 0
	s.untracked = 0
	return s.conn.track(cost)
}

// statusWriter is an undocumented method of gRPC's transport stream. Nothing else wakes a handler that is blocked in SendMsg.
type statusWriter interface{ WriteStatus(*status.Status) error }

// abort ends a stream that is not read, from another goroutine than its handler's. A gRPC client gets the error after the
// messages that are queued. It may be called again.
func (s *Stream) abort(k fairshare.Kind) {
	if body, ok := s.call.Context.Value(bodyKey{}).(*Body); ok {
		body.abort(k, s.unwritten.Load())
		return
	}
	writer, ok := grpc.ServerTransportStreamFromContext(s.call.Context).(statusWriter)
	if ok && s.Err() == nil {
		refusal := s.account.Load().Refuse(k, s.unwritten.Load(), errUnread)
		_ = writer.WriteStatus(status.Convert(refusal)) // it fails only if the connection has ended
	}
}
