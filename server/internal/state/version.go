package state

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"sort"
	"unsafe"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/latchkey-go/latchkey/server/internal/pbwire"
)

// Revision orders all writes: Main counts the commands that wrote something, Sub the writes within one command.
type Revision struct{ Main, Sub int64 }

// Compare returns -1, 0 or +1 as r is before, equal to or after s.
func (r Revision) Compare(s Revision) int {
	if r.Main != s.Main {
		return cmp.Compare(r.Main, s.Main)
	}
	return cmp.Compare(r.Sub, s.Sub)
}

// Version is one version of a key: a write, or a tombstone when Deleted. It is immutable once it was handed out, Value
// included: responses and events share its bytes, and nobody may write to them.
//
// Invariants: Mod >= Create > 0 and Count > 0 for a write; Create = Count = Lease = 0 and no Value for a tombstone.
type Version struct {
	Key   string
	Value []byte
	Mod   int64 // revision (Main) of this version

	sub uint32 // Sub<<1, and 1 for a tombstone
	// sum is the checksum of the Fields. It lets every later reader of the archive prove that it got what was written.
	sum uint32
	// details is nil for a key that was written once and has no lease, such as a waiting job or a message.
	details *details
}

// details is the part of a Version that is implied for the only write of a key without a lease.
type details struct {
	create, count, lease int64
	// older lists the key's earlier versions that are still readable, ascending, all below this one. Successive versions
	// of a key share the backing array: only the newest is ever appended from, so what a holder sees never changes.
	older []past
}

// Fields is the content of a Version, as it is stored.
type Fields struct {
	Key                            string
	Value                          []byte
	Create, Mod, Sub, Count, Lease int64
	Deleted                        bool
}

// NewVersion returns the version with the content f, whose Sub is between 0 and math.MaxInt32. It keeps the value.
func NewVersion(f Fields) *Version {
	v := new(Version)
	v.set(&f, nil)
	return v
}

// set fills in a version that was not handed out yet, except for its checksum.
func (v *Version) set(f *Fields, older []past) {
	*v = Version{Key: f.Key, Value: f.Value, Mod: f.Mod, sub: uint32(f.Sub) << 1}
	if f.Deleted {
		v.sub |= 1
	}
	if f.Create != v.Create() || f.Count != v.Count() || f.Lease != 0 || len(older) > 0 {
		v.details = &details{create: f.Create, count: f.Count, lease: f.Lease, older: older}
	}
}

// Fields returns the content of v. The Value is shared with v and must not be written to.
func (v *Version) Fields() Fields {
	return Fields{
		Key: v.Key, Value: v.Value, Create: v.Create(), Mod: v.Mod, Sub: v.Sub(), Count: v.Count(), Lease: v.Lease(),
		Deleted: v.Deleted(),
	}
}

// Sub returns the position of the write within its command.
func (v *Version) Sub() int64 { return int64(v.sub >> 1) }

// Deleted reports whether v is a tombstone.
func (v *Version) Deleted() bool { return v.sub&1 != 0 }

// Create returns the revision (Main) of the write that created the key.
func (v *Version) Create() int64 {
	if v.details == nil {
		return v.Mod
	}
	return v.details.create
}

// Count returns the number of writes since the key was created, etcd's "version". It is 0 for the zero Version.
func (v *Version) Count() int64 {
	if v.details == nil {
		return min(v.Mod, 1)
	}
	return v.details.count
}

// Lease returns the lease that the key is attached to, 0 for none.
func (v *Version) Lease() int64 {
	if v.details == nil {
		return 0
	}
	return v.details.lease
}

func (v *Version) older() []past {
	if v.details == nil {
		return nil
	}
	return v.details.older
}

// Revision returns the revision of the write.
func (f *Fields) Revision() Revision { return Revision{Main: f.Mod, Sub: f.Sub} }

// past is what stays in memory of a superseded version, for as long as some revision can be read at which it was
// current. Its value is in the event window or in the archive.
type past struct {
	// Revision.Main is in two halves, because an int64 would add four bytes of padding.
	mainHigh, mainLow uint32

	sub  uint32 // Sub<<1, and 1 for a tombstone
	sum  uint32
	size uint32 // bytes of Value
}

// Revision returns the revision of the write that made v.
func (v *Version) Revision() Revision { return Revision{Main: v.Mod, Sub: v.Sub()} }

// KeyValue returns v as etcd's message. The Value is shared with v and must not be written to. A tombstone has only its
// key and mod revision, as in etcd's delete events.
func (v *Version) KeyValue() *mvccpb.KeyValue {
	kv := &mvccpb.KeyValue{Key: []byte(v.Key)}
	v.fill(kv)
	return kv
}

// The fields of mvccpb.KeyValue.
const (
	fieldKey protowire.Number = 1 + iota
	fieldCreate
	fieldMod
	fieldVersion
	fieldValue
	fieldLease
)

// AppendKeyValue appends the encoding of KeyValue. Checkpoints and watches encode every version, and this allocates
// nothing.
func (v *Version) AppendKeyValue(b []byte) []byte {
	if v.Key != "" {
		b = pbwire.Bytes(b, fieldKey, v.Key)
	}
	b = pbwire.Int(b, fieldCreate, v.Create())
	b = pbwire.Int(b, fieldMod, v.Mod)
	b = pbwire.Int(b, fieldVersion, v.Count())
	if len(v.Value) > 0 {
		b = pbwire.Bytes(b, fieldValue, v.Value)
	}
	return pbwire.Int(b, fieldLease, v.Lease())
}

// KeyValueSize returns how many bytes AppendKeyValue appends.
func (v *Version) KeyValueSize() int {
	size := len(v.Key) + len(v.Value)
	for _, n := range [...]int64{int64(len(v.Key)), v.Create(), v.Mod, v.Count(), int64(len(v.Value)), v.Lease()} {
		if n != 0 {
			size += 1 + protowire.SizeVarint(uint64(n))
		}
	}
	return size
}

// DecodeKeyValue sets the fields that an encoded mvccpb.KeyValue has. f shares no memory with b.
func (f *Fields) DecodeKeyValue(b []byte) error {
	ints := [...]*int64{fieldCreate: &f.Create, fieldMod: &f.Mod, fieldVersion: &f.Count, fieldLease: &f.Lease}
	return pbwire.Fields(b, func(field protowire.Number, n uint64, bytes []byte) {
		switch field {
		case fieldKey:
			f.Key = string(bytes)
		case fieldValue:
			f.Value = append([]byte(nil), bytes...)
		case fieldCreate, fieldMod, fieldVersion, fieldLease:
			*ints[field] = int64(n)
		}
	})
}

// fill sets all of kv but its key.
func (v *Version) fill(kv *mvccpb.KeyValue) {
	kv.Value = v.Value
	kv.CreateRevision = v.Create()
	kv.ModRevision = v.Mod
	kv.Version = v.Count()
	kv.Lease = v.Lease()
}

// past returns the record that remains of v once it is superseded.
func (v *Version) past() past {
	return past{mainHigh: uint32(v.Mod >> 32), mainLow: uint32(v.Mod), sub: v.sub, sum: v.sum, size: uint32(len(v.Value))}
}

func (p past) main() int64        { return int64(p.mainHigh)<<32 | int64(p.mainLow) }
func (p past) deleted() bool      { return p.sub&1 != 0 }
func (p past) revision() Revision { return Revision{Main: p.main(), Sub: int64(p.sub >> 1)} }

// record returns older[i], or the record of v itself for i == len(older).
func (v *Version) record(i int) past {
	if i == len(v.older()) {
		return v.past()
	}
	return v.older()[i]
}

// at returns the index for record of the version that was current at revision rev, which may be a tombstone; -1 if the
// key did not exist yet.
func (v *Version) at(rev int64) int {
	if v.Mod <= rev {
		return len(v.older())
	}
	return sort.Search(len(v.older()), func(i int) bool { return v.older()[i].main() > rev }) - 1
}

// discarded returns how many of the oldest entries of older a compaction at revision rev discards, and whether it
// discards v as well. Compaction keeps what can be read at rev or later: everything above rev and the newest at or below it,
// unless that is a tombstone below rev. A tombstone exactly at rev stays, because a watch may start there (etcd #19179).
func (v *Version) discarded(rev int64) (older int, all bool) {
	if v.Mod <= rev {
		return len(v.older()), v.Deleted() && v.Mod < rev
	}
	i := v.at(rev)
	if i >= 0 && v.older()[i].deleted() && v.older()[i].main() < rev {
		return i + 1, false
	}
	return max(i, 0), false
}

// trimmed returns a copy of v without the n oldest entries of older. The rest moves to an array of its own, so that the
// old one can be collected.
func (v *Version) trimmed(n int) *Version {
	c := new(Version)
	c.set(new(v.Fields()), append([]past(nil), v.older()[n:]...))
	c.sum = v.sum
	return c
}

// castagnoli is the polynomial with hardware support on every platform that we run on.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum computes the sum of v, with scratch as working space; it returns the space for the next call.
func (v *Version) checksum(scratch []byte) (uint32, []byte) {
	b := scratch[:0]
	for _, n := range [...]int64{v.Create(), v.Mod, v.Sub(), v.Count(), v.Lease(), int64(len(v.Key))} {
		b = binary.LittleEndian.AppendUint64(b, uint64(n))
	}
	if v.Deleted() {
		b = append(b, 1)
	}
	b = append(b, v.Key...)
	return crc32.Update(crc32.Update(0, castagnoli, b), castagnoli, v.Value), b
}

// text returns b as a string without copying it: for as long as the string is used, nobody may write to b.
func text(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
