package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

const (
	// MaxCommandBytes limits a command that travels alone in its log entry.
	MaxCommandBytes = 64 << 20
	// MaxCommandBytesV1 is the limit of members that speak version 1, whose messages have at most 16 MiB.
	MaxCommandBytesV1 = 16<<20 - envelopeBytes
	// MaxMessageBytes limits one encoded raft message. A larger one is dropped by the sender and refused by the receiver.
	MaxMessageBytes = MaxCommandBytes + envelopeBytes

	envelopeBytes = 1 << 10 // more than batch, entry and message add to a command

	headerBytes    = 16
	frameSoftBytes = 1 << 20                // a frame takes no further message beyond this
	frameMaxBytes  = MaxMessageBytes + 1024 // the body with one message of the largest size and its length
	reasonMaxBytes = 1 << 10                // of a text that tells why
	helloBytes     = 25
	callIDBytes    = 8
	sizeBytes      = 8
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	errChecksum = errors.New("frame checksum mismatch")
	errFraming  = errors.New("frame is malformed")
)

// frameKind tells what a frame's body is; see the wire format in the package comment.
type frameKind byte

const (
	frameHello frameKind = 1 + iota
	frameRefusal
	frameMessages
	framePulse
	frameQuestion
	frameAnswer
	frameCancel
	frameHead
	frameData
	frameEnd
	frameDone
	frameExpelled
	frameMembers
)

// bodyMax bounds the body of each kind.
var bodyMax = [...]int{
	frameHello:    helloBytes,
	frameRefusal:  reasonMaxBytes,
	frameMessages: frameMaxBytes,
	framePulse:    0,
	frameQuestion: callIDBytes + 1 + maxCallBytes,
	frameAnswer:   callIDBytes + 1 + maxCallBytes,
	frameCancel:   callIDBytes,
	frameHead:     sizeBytes + frameSoftBytes,
	frameData:     chunkBytes,
	frameEnd:      sizeBytes + 32,
	frameDone:     0,
	frameExpelled: 0,
	frameMembers:  maxCallBytes,
}

// begin makes room for the header at the start of a buffer that is used again.
func begin(b []byte) []byte {
	return append(b[:0], make([]byte, headerBytes)...)
}

// seal fills in the header of b, which began with begin.
func seal(b []byte, kind frameKind) []byte {
	putHeader(b, len(b)-headerBytes, kind, crc32.Checksum(b[headerBytes:], castagnoli))
	return b
}

func putHeader(b []byte, length int, kind frameKind, sum uint32) {
	binary.LittleEndian.PutUint32(b, uint32(length))
	binary.LittleEndian.PutUint32(b[4:], uint32(kind))
	binary.LittleEndian.PutUint32(b[8:], sum)
	binary.LittleEndian.PutUint32(b[12:], crc32.Checksum(b[:12], castagnoli))
}

// sealed makes a frame of parts.
func sealed(kind frameKind, parts ...[]byte) []byte {
	return seal(slices.Concat(slices.Insert(parts, 0, begin(nil))...), kind)
}

// parseHeader believes a length only after its checksum and its bound.
func parseHeader(h []byte, limit int) (kind frameKind, length int, sum uint32, err error) {
	if binary.LittleEndian.Uint32(h[12:]) != crc32.Checksum(h[:12], castagnoli) {
		return 0, 0, 0, errChecksum
	}
	k, n := binary.LittleEndian.Uint32(h[4:]), binary.LittleEndian.Uint32(h)
	if k == 0 || k >= uint32(len(bodyMax)) {
		return 0, 0, 0, fmt.Errorf("%w: kind %d", errFraming, k)
	}
	if n > uint32(min(limit, bodyMax[k])) {
		return 0, 0, 0, fmt.Errorf("%w: kind %d with %d bytes", errFraming, k, n)
	}
	return frameKind(k), int(n), binary.LittleEndian.Uint32(h[8:]), nil
}

// encodeMessages packs a batch into one frame, in the memory of b. The messages are read, never changed: raft and other
// senders read the same entries meanwhile.
func encodeMessages(b []byte, batch []*raftpb.Message) (frame []byte, err error) {
	b = begin(b)
	for _, m := range batch {
		b = protowire.AppendVarint(b, uint64(proto.Size(m)))
		if b, err = (proto.MarshalOptions{UseCachedSize: true}).MarshalAppend(b, m); err != nil {
			return nil, fmt.Errorf("encode %v: %w", m.GetType(), err)
		}
	}
	return seal(b, frameMessages), nil
}

// decodeMessages appends the messages of a body to ms, in order. They share no memory with it.
func decodeMessages(body []byte, ms []*raftpb.Message) ([]*raftpb.Message, error) {
	for len(body) > 0 {
		encoded, n := protowire.ConsumeBytes(body)
		if n < 0 {
			return ms, errFraming
		}
		m := &raftpb.Message{}
		if err := proto.Unmarshal(encoded, m); err != nil {
			return ms, fmt.Errorf("decode raft message: %w", err)
		}
		ms = append(ms, m)
		body = body[n:]
	}
	return ms, nil
}
