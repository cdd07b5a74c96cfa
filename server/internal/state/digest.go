package state

import (
	"crypto/sha256"
	"encoding/binary"
	"hash"

	"google.golang.org/protobuf/encoding/protowire"
)

// Digest returns a hash of the whole logical state: equal on members that applied the same log up to the same index,
// whatever each has swept or archived. Live values go in whole, superseded ones by the checksum taken when they were
// written, since they may have left memory; all else goes in by the fingerprint. It reads all live data: some hundred MiB
// a second.
func (m *Machine) Digest() [32]byte {
	d := digester{h: sha256.New()}
	fingerprint := m.fingerprint()
	d.text(string(fingerprint[:]))
	d.numbers(int64(m.index), int64(m.term))
	// Not the index that granted a lease: it tells how commands were packed, which is not part of the state.
	for _, l := range m.Leases() {
		d.numbers(l.ID, l.TTL, int64(l.Keys))
	}
	for v := range m.newest {
		n, all := v.discarded(m.compact)
		if all {
			continue
		}
		d.text(v.Key)
		d.numbers(v.Create(), v.Mod, v.Sub(), v.Count(), v.Lease(), int64(len(v.older())-n), int64(len(v.Value)))
		d.flag(v.Deleted())
		d.b = append(d.b, v.Value...)
		for _, p := range v.older()[n:] {
			d.numbers(p.main(), int64(p.sub), int64(p.sum))
		}
		d.flush()
	}
	d.flush()
	return [32]byte(d.h.Sum(nil))
}

// digester writes values so that no two different sequences give the same bytes. It gathers before it hashes: the hash
// is slow on small writes.
type digester struct {
	h hash.Hash
	b []byte
}

func (d *digester) numbers(ns ...int64) {
	for _, n := range ns {
		d.b = binary.LittleEndian.AppendUint64(d.b, uint64(n))
	}
}

func (d *digester) flag(v bool) { d.numbers(int64(protowire.EncodeBool(v))) }

func (d *digester) text(s string) {
	d.numbers(int64(len(s)))
	d.b = append(d.b, s...)
}

func (d *digester) texts(list []string) {
	d.numbers(int64(len(list)))
	for _, s := range list {
		d.text(s)
	}
}

func (d *digester) flush() {
	d.h.Write(d.b) // a hash never fails
	d.b = d.b[:0]
}
