package checkpoint

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/latchkey-go/latchkey/server/internal/pbwire"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// The buckets. ownBucket is not part of the sum, which it holds.
var (
	keyBucket     = []byte("key")
	metaBucket    = []byte("meta")
	leaseBucket   = []byte("lease")
	clusterBucket = []byte("cluster")
	membersBucket = []byte("members")
	removedBucket = []byte("members_removed")
	alarmBucket   = []byte("alarm")
	ownBucket     = []byte("latchkey")

	etcdBuckets = [][]byte{
		keyBucket, metaBucket, leaseBucket, clusterBucket, membersBucket,
		alarmBucket, removedBucket, authBucket, usersBucket, rolesBucket,
	}
)

var (
	indexKey          = []byte("consistent_index")
	termKey           = []byte("term")
	confStateKey      = []byte("confState")
	storageVersionKey = []byte("storageVersion")
	scheduledKey      = []byte("scheduledCompactRev")
	finishedKey       = []byte("finishedCompactRev")
	clusterVersionKey = []byte("clusterVersion")

	identityKey = []byte("identity")
	stateKey    = []byte("state")
	timelineKey = []byte("timeline")
)

const (
	etcdVersion = "3.7.0" // whose schema this is; storageVersion and clusterVersion have major and minor only

	// A file's format is the version of the cluster at the file's index, so members that still have to exchange files with
	// an older build write its format. formatVersion is the highest that this build reads.
	formatVersion = uint64(state.LatestClusterVersion)
	identityBytes = 4 * 8
	stateBytes    = 7 * 8

	revisionBytes = 8 + 1 + 8
	tombstoneMark = 't'
)

var errRow = errors.New("malformed row")

// appendRevision appends the key of a version in the key bucket.
func appendRevision(b []byte, r state.Revision, deleted bool) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(r.Main))
	b = append(b, '_')
	b = binary.BigEndian.AppendUint64(b, uint64(r.Sub))
	if deleted {
		b = append(b, tombstoneMark)
	}
	return b
}

func parseRevision(b []byte) (r state.Revision, deleted bool, err error) {
	deleted = len(b) == revisionBytes+1 && b[revisionBytes] == tombstoneMark
	if !deleted && len(b) != revisionBytes || b[8] != '_' {
		return r, false, fmt.Errorf("revision key %x: %w", b, errRow)
	}
	r = state.Revision{Main: int64(binary.BigEndian.Uint64(b)), Sub: int64(binary.BigEndian.Uint64(b[9:]))}
	if r.Main < 0 || r.Sub < 0 {
		return r, false, fmt.Errorf("revision key %x: %w", b, errRow)
	}
	return r, deleted, nil
}

// appendVersion appends v as mvccpb.KeyValue; a tombstone has its key only, as in etcd.
func appendVersion(b []byte, v *state.Version) []byte {
	if v.Deleted() {
		v = &state.Version{Key: v.Key}
	}
	return v.AppendKeyValue(b)
}

// decodeVersion reads a row of the key bucket into v, which shares no memory with it.
func decodeVersion(v *state.Fields, k, row []byte) error {
	rev, deleted, err := parseRevision(k)
	if err != nil {
		return err
	}
	*v = state.Fields{Sub: rev.Sub}
	if err := v.DecodeKeyValue(row); err != nil || !deleted && v.Mod != rev.Main || rev.Sub > math.MaxInt32 {
		return fmt.Errorf("version at revision %v: %w", rev, errRow)
	}
	if deleted { // whatever else is there is not part of a tombstone
		*v = state.Fields{Key: v.Key, Mod: rev.Main, Sub: rev.Sub, Deleted: true}
	}
	return nil
}

// The fields of mvccpb.KeyValue that decodeKey reads.
const (
	fieldKey protowire.Number = 1
	fieldMod protowire.Number = 3
)

// decodeKey is decodeVersion for the key alone, of a version that is no tombstone. It does not copy the value.
func decodeKey(rev state.Revision, row []byte) (key string, err error) {
	var mod int64
	err = pbwire.Fields(row, func(field protowire.Number, n uint64, b []byte) {
		switch field {
		case fieldKey:
			key = string(b)
		case fieldMod:
			mod = int64(n)
		}
	})
	if err != nil || mod != rev.Main {
		return "", fmt.Errorf("version at revision %v: %w", rev, errRow)
	}
	return key, nil
}

// The fields of leasepb.Lease. RemainingTTL, field 3, is not written: every lease gets its full TTL after a restart.
const (
	fieldID  protowire.Number = 1
	fieldTTL protowire.Number = 2
	// fieldGranted is ours: the index of the entry that granted the lease. etcd skips it.
	fieldGranted protowire.Number = 1001
	// fieldOwner is ours too, from format 4 on: the user who granted the lease.
	fieldOwner protowire.Number = 1002
)

func leaseKey(id int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(id)) }

func encodeLease(l state.LeaseInfo) []byte {
	b := pbwire.Int(pbwire.Int(nil, fieldID, l.ID), fieldTTL, l.TTL)
	b = pbwire.Int(b, fieldGranted, l.Index)
	if l.Owner == "" {
		return b
	}
	return pbwire.Bytes(b, fieldOwner, l.Owner)
}

func decodeLease(k, row []byte) (l state.LeaseInfo, err error) {
	err = pbwire.Fields(row, func(field protowire.Number, n uint64, b []byte) {
		switch field {
		case fieldOwner:
			l.Owner = string(b)
		case fieldID:
			l.ID = int64(n)
		case fieldTTL:
			l.TTL = int64(n)
		case fieldGranted:
			l.Index = n
		}
	})
	if err != nil || len(k) != 8 || int64(binary.BigEndian.Uint64(k)) != l.ID {
		return l, fmt.Errorf("lease %x: %w", k, errRow)
	}
	return l, nil
}

// member is etcd's membership.Member, whose JSON this is to the letter.
type member struct {
	ID         uint64   `json:"id"`
	PeerURLs   []string `json:"peerURLs"`
	IsLearner  bool     `json:"isLearner,omitempty"`
	Name       string   `json:"name,omitempty"`
	ClientURLs []string `json:"clientURLs,omitempty"`
}

// removedMark is the row of a removed member, as etcd writes it.
var removedMark = []byte("removed")

func memberKey(id uint64) []byte { return strconv.AppendUint(nil, id, 16) }

func encodeMember(m state.Member) ([]byte, error) {
	return json.Marshal(member{ID: m.ID, PeerURLs: m.PeerURLs, IsLearner: m.Learner, Name: m.Name, ClientURLs: m.ClientURLs})
}

func decodeMember(k, row []byte) (state.Member, error) {
	var m member
	if err := json.Unmarshal(row, &m); err != nil {
		return state.Member{}, fmt.Errorf("member %s: %w: %w", k, errRow, err)
	}
	if string(memberKey(m.ID)) != string(k) {
		return state.Member{}, fmt.Errorf("member %s: %w", k, errRow)
	}
	return state.Member{ID: m.ID, Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, Learner: m.IsLearner}, nil
}

func decodeRemoved(k, _ []byte) (uint64, error) {
	id, err := strconv.ParseUint(string(k), 16, 64)
	if err != nil || string(memberKey(id)) != string(k) {
		return 0, fmt.Errorf("removed member %q: %w", k, errRow)
	}
	return id, nil
}

func decodeConfState(row []byte) (*raftpb.ConfState, error) {
	c := &raftpb.ConfState{}
	if row == nil {
		return c, nil
	}
	if err := json.Unmarshal(row, c); err != nil {
		return nil, fmt.Errorf("ConfState: %w: %w", errRow, err)
	}
	return c, nil
}

// identity is the row that says whose file this is, and in which format.
type identity struct {
	format          state.ClusterVersion
	cluster, member uint64
}

func (i identity) encode() []byte {
	return encodeNumbers(identityKey, uint64(i.format), i.cluster, i.member)
}

func decodeIdentity(row []byte) (identity, error) {
	if len(row) < 8 {
		return identity{}, fmt.Errorf("%s: %w", identityKey, errRow)
	}
	if v := binary.BigEndian.Uint64(row); v == 0 || v > formatVersion {
		return identity{}, fmt.Errorf("format version %d, this program knows 1 to %d; use a newer build: %w", v, formatVersion, ErrForeign)
	}
	n, err := decodeNumbers(identityKey, row, identityBytes)
	if err != nil {
		return identity{}, err
	}
	return identity{format: state.ClusterVersion(n[0]), cluster: n[1], member: n[2]}, nil
}

// position is the row that says at what point of the log the file is, and what it must contain.
type position struct {
	index, term       uint64
	revision, compact int64
	content           content
}

func (p position) encode() []byte {
	return encodeNumbers(stateKey, p.index, p.term, uint64(p.revision), uint64(p.compact), p.content.rows, p.content.sum)
}

func decodePosition(row []byte) (position, error) {
	n, err := decodeNumbers(stateKey, row, stateBytes)
	if err != nil {
		return position{}, err
	}
	return position{
		index: n[0], term: n[1], revision: int64(n[2]), compact: int64(n[3]), content: content{rows: n[4], sum: n[5]},
	}, nil
}

func encodeTimeline(t state.Timeline) []byte {
	var numbers []uint64
	for _, m := range t {
		numbers = append(numbers, m.Index, m.Sum)
	}
	return encodeNumbers(timelineKey, numbers...)
}

// decodeTimeline decodes a row that files below format 3 do not have.
func decodeTimeline(row []byte) (t state.Timeline, err error) {
	if row == nil {
		return nil, nil
	}
	const markBytes = 2 * 8
	n, err := decodeNumbers(timelineKey, row, len(row)/markBytes*markBytes+8)
	for ; len(n) > 1; n = n[2:] {
		t = append(t, state.Mark{Index: n[0], Sum: n[1]})
	}
	return t, err
}

// encodeNumbers makes a row of our own bucket. Its last number is a hash of the others, since no sum covers them.
func encodeNumbers(key []byte, numbers ...uint64) []byte {
	b := make([]byte, 0, 8*len(numbers)+8)
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return binary.BigEndian.AppendUint64(b, rowHash(ownBucket, key, b))
}

func decodeNumbers(key, row []byte, size int) (numbers []uint64, err error) {
	if len(row) != size || rowHash(ownBucket, key, row[:size-8]) != binary.BigEndian.Uint64(row[size-8:]) {
		return nil, fmt.Errorf("%s: %w", key, errRow)
	}
	for at := 0; at < size; at += 8 {
		numbers = append(numbers, binary.BigEndian.Uint64(row[at:]))
	}
	return numbers, nil
}
