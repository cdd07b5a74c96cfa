package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	protocol        = "latchkey-peer/"
	protocolVersion = "2"
	greeting        = protocol + protocolVersion
	greetingMax     = 32 // with the newline
)

var (
	errStranger = errors.New("the other side does not speak the peer protocol")
	errRefused  = errors.New("refused by the other side")
)

// connectionKind tells what a connection is for.
type connectionKind byte

const (
	kindBulk connectionKind = 1 + iota
	kindControl
	kindSnapshot
	kindInquiry
)

// connection is a connection between members: TCP, perhaps with TLS over it.
type connection struct {
	*link          // the TCP connection; closing it ends all above it
	top   net.Conn // what frames go through: the link, or TLS over it
	in    *reader
}

func (c *connection) use(top net.Conn) {
	c.top = top
	c.in = newReader(top, reasonMaxBytes)
}

func newConnection(raw net.Conn) *connection {
	c := &connection{link: newLink(raw)}
	c.use(c.link)
	return c
}

// expect returns the next frame, which must be of one of the kinds. A refusal is an error with its reason.
func (c *connection) expect(kinds ...frameKind) (frameKind, []byte, error) {
	kind, body, err := c.in.next()
	switch {
	case err != nil || slices.Contains(kinds, kind):
		return kind, body, err
	case kind == frameRefusal:
		return 0, nil, fmt.Errorf("%w: %s", errRefused, body)
	}
	return 0, nil, errFraming
}

func (n Network) connect(ctx context.Context, a address) (net.Conn, error) {
	if n.Dial != nil {
		return n.Dial(ctx, a.network, a.host)
	}
	dialer := net.Dialer{Timeout: connectTimeout}
	return dialer.DialContext(ctx, a.network, a.host)
}

// dial connects to an address, with TLS if it asks for that, and calls greet. ctx bounds all of it.
func dial(ctx context.Context, a address, network Network, greet func(*connection) error) (*connection, error) {
	raw, err := network.connect(ctx, a)
	if err != nil {
		return nil, err
	}
	interrupt := context.AfterFunc(ctx, func() { _ = raw.Close() })
	c := newConnection(raw)
	if a.secure {
		var top net.Conn
		if top, err = network.Client(ctx, c.link, a.name); err != nil {
			err = fmt.Errorf("secure connection: %w", err)
		}
		c.use(top)
	}
	if err == nil {
		err = greet(c)
	}
	if !interrupt() {
		return nil, errors.Join(context.Cause(ctx), err)
	}
	if err != nil {
		_ = raw.Close()
		return nil, err
	}
	return c, nil
}

// hello is what both sides of a connection say first.
type hello struct {
	cluster, from, to uint64
	kind              connectionKind
}

// encode returns the first line and the first frame.
func (h hello) encode() []byte {
	body := make([]byte, 0, helloBytes)
	for _, id := range []uint64{h.cluster, h.from, h.to} {
		body = binary.LittleEndian.AppendUint64(body, id)
	}
	return append([]byte(greeting+"\n"), sealed(frameHello, append(body, byte(h.kind)))...)
}

func refusal(reason error) []byte {
	text := reason.Error()
	return sealed(frameRefusal, []byte(text[:min(len(text), reasonMaxBytes)]))
}

// readHello reads the first line and the first frame. It refuses another protocol before it looks at anything else: only
// the first line may never change.
func (c *connection) readHello() (hello, error) {
	line, err := c.in.line(greetingMax)
	if err != nil {
		return hello{}, err
	}
	if v, ok := strings.CutPrefix(line, protocol); !ok {
		return hello{}, errStranger
	} else if v != protocolVersion {
		return hello{}, fmt.Errorf("peer protocol mismatch: the other side speaks %q, this member %q", v, protocolVersion)
	}
	kind, body, err := c.expect(frameHello, frameExpelled)
	switch {
	case err != nil:
		return hello{}, err
	case kind == frameExpelled:
		return hello{}, ErrExpelled
	case len(body) != helloBytes:
		return hello{}, errFraming
	}
	id := binary.LittleEndian.Uint64
	return hello{id(body), id(body[8:]), id(body[16:]), connectionKind(body[24])}, nil
}

// greet is the handshake of the side that dialled.
func (c *connection) greet(h hello) error {
	answer, err := c.exchange(h)
	if err != nil {
		return fmt.Errorf("handshake: %w", err)
	}
	if answer.kind != h.kind {
		return errFraming
	}
	return answer.check(h.cluster, h.from, h.to)
}

// exchange sends h and returns the other side's hello.
func (c *connection) exchange(h hello) (hello, error) {
	if _, err := c.top.Write(h.encode()); err != nil {
		return hello{}, err
	}
	defer func() { c.in.limit = frameMaxBytes }()
	return c.readHello()
}

// reject answers a hello with a frame that ends the connection, so a failure to write it does not matter.
func (c *connection) reject(frame []byte) {
	_, _ = c.top.Write(append([]byte(greeting+"\n"), frame...))
}

// admit is the handshake of the side that accepted. It refuses with a reason who at least speaks the protocol.
func (t *Transport) admit(ctx context.Context, in *inbound) error {
	deadline := time.Now().Add(t.timing.open)
	if err := in.Conn.SetDeadline(deadline); err != nil {
		return err
	}
	if in.secure {
		ctx, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		top, err := t.cfg.Network.Server(ctx, in.link)
		if err != nil {
			host, _, _ := net.SplitHostPort(in.RemoteAddr().String()) // a reason is logged once, ports differ
			err = fmt.Errorf("secure connection from %s: %w", host, err)
			t.refuse(err)
			return err
		}
		in.use(top)
	}
	h, err := in.readHello()
	if err == nil && h.kind == kindInquiry {
		return t.describe(ctx, in, h)
	}
	if err == nil {
		err = h.check(t.cfg.ClusterID, t.cfg.ID, 0)
	}
	if err == nil && (h.kind < kindBulk || h.kind > kindSnapshot) {
		err = fmt.Errorf("peer handshake: connection of unknown kind %d", h.kind)
	}
	switch {
	case err != nil:
		t.refuse(err)
		if !errors.Is(err, errStranger) {
			in.reject(refusal(err))
		}
		return err
	case t.isRemoved(h.from):
		in.reject(sealed(frameExpelled))
		return ErrExpelled
	case !t.known(h.from):
		t.cfg.UnknownPeer(h.from)
		// Not logged: a member that was just added comes before the entry that adds it was applied here.
		err = fmt.Errorf("member %x does not know member %x", t.cfg.ID, h.from)
		in.reject(refusal(err))
		return err
	}
	if _, err := in.top.Write(hello{t.cfg.ClusterID, t.cfg.ID, h.from, h.kind}.encode()); err != nil {
		return err
	}
	in.in.limit = frameMaxBytes
	if err := in.Conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	t.greeted(in, h)
	return nil
}

// check compares what the other side said with who this member is. want is the sender that was dialled, 0 for any.
func (h hello) check(cluster, self, want uint64) error {
	switch {
	case h.cluster != cluster:
		return fmt.Errorf("cluster id mismatch: the other side belongs to cluster %x, this member to %x", h.cluster, cluster)
	case h.to != self:
		return fmt.Errorf("member id mismatch: the other side expects member %x, this is %x", h.to, self)
	case want != 0 && h.from != want:
		return fmt.Errorf("member id mismatch: member %x answers where %x was expected", h.from, want)
	}
	return nil
}

func formatID(id uint64) string { return strconv.FormatUint(id, 16) }

// isBulk tells which stream carries a type: bulk for what carries entries.
func isBulk(t raftpb.MessageType) bool { return t == raftpb.MsgApp || t == raftpb.MsgProp }

// checkMessage tells why a message received from member `from` must not reach raft; nil when it may.
func (t *Transport) checkMessage(from uint64, m *raftpb.Message) error {
	forwarded := false // its From need not be the sender
	switch m.GetType() {
	case raftpb.MsgProp, raftpb.MsgReadIndex, raftpb.MsgTransferLeader:
		forwarded = true
	case raftpb.MsgApp, raftpb.MsgAppResp, raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp, raftpb.MsgReadIndexResp,
		raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgTimeoutNow:
	default: // local to a member, or a snapshot, which has its own connection
		return fmt.Errorf("%v does not belong on a stream", m.GetType())
	}
	switch {
	case m.GetTo() != t.cfg.ID:
		return fmt.Errorf("%v is addressed to member %x, this is %x", m.GetType(), m.GetTo(), t.cfg.ID)
	case m.GetFrom() != from && !forwarded:
		return fmt.Errorf("%v claims to be from member %x on the stream of %x", m.GetType(), m.GetFrom(), from)
	case m.GetFrom() != t.cfg.ID && !t.known(m.GetFrom()):
		return fmt.Errorf("%v is from the unknown member %x", m.GetType(), m.GetFrom())
	}
	return nil
}
