package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// victimsKept bounds the working space that a range delete leaves for the next one, in keys.
const victimsKept = 4096

// putResponse is a response and its header in one allocation.
type putResponse struct {
	response pb.PutResponse
	header   pb.ResponseHeader
}

// put checks and carries out a put that is a command of its own.
func (m *Machine) put(r *pb.PutRequest, c *Command) (proto.Message, error) {
	if err := m.checkPut(r); err != nil {
		return nil, err
	}
	if err := m.admitPut(r, reserveOf(c)); err != nil {
		return nil, err
	}
	if c.Unanswered {
		m.store(r)
		return nil, nil
	}
	return m.putChecked(r), nil
}

// checkPut tells whether the put is possible. The lease is looked up first, as in etcd, whose error a request with both
// faults shows.
func (m *Machine) checkPut(r *pb.PutRequest) error {
	if id := r.GetLease(); id != 0 && !m.leases.has(id) {
		return ErrLeaseNotFound
	}
	if r.GetIgnoreValue() || r.GetIgnoreLease() {
		if _, ok := m.live.Get(text(r.GetKey())); !ok {
			return ErrKeyNotFound
		}
	}
	return nil
}

// putChecked carries out a put that was checked, alone or with its transaction.
func (m *Machine) putChecked(r *pb.PutRequest) *pb.PutResponse {
	prev := m.store(r)
	a := new(putResponse)
	a.response.Header, a.header.Revision = &a.header, m.now()
	if prev != nil && r.GetPrevKv() {
		a.response.PrevKv = prev.KeyValue()
	}
	return &a.response
}

// store is putChecked without an answer; it returns the live version that it supersedes, if any. One descent of the tree
// both finds that and puts the new one in its place, so the new one is completed when it is in the tree already. Its key
// is the request's memory, as its value is: they were given to the machine.
func (m *Machine) store(r *pb.PutRequest) (prev *Version) {
	f := Fields{Key: text(r.GetKey()), Value: r.GetValue(), Lease: r.GetLease(), Count: 1}
	m.stamp(&f)
	m.counts.Puts++
	m.counts.PutBytes += int64(len(f.Key) + len(f.Value))
	v := new(Version)
	prev, _ = m.live.Set(f.Key, v)
	if prev == nil {
		f.Create = f.Mod
		m.write(v, &f, m.buried(f.Key))
		return nil
	}
	f.Create = prev.Create()
	f.Count = prev.Count() + 1
	if r.GetIgnoreValue() {
		f.Value = prev.Value
	}
	if r.GetIgnoreLease() {
		f.Lease = prev.Lease()
	}
	m.write(v, &f, prev)
	return prev
}

// buried takes the tombstone of a key out of the dead tree, nil when nothing is known of the key.
func (m *Machine) buried(key string) *Version {
	if m.dead.Len() == 0 {
		return nil
	}
	t, _ := m.dead.Delete(key)
	return t
}

// deleteResponse is a response and its header in one allocation.
type deleteResponse struct {
	response pb.DeleteRangeResponse
	header   pb.ResponseHeader
}

// deleteRange is deleteKeys with a response. The previous versions are charged before they are copied.
func (m *Machine) deleteRange(r *pb.DeleteRangeRequest, a Allowance) (*pb.DeleteRangeResponse, error) {
	d := new(deleteResponse)
	response := &d.response
	previous := meter{allowance: a}
	var err error
	m.deleteKeys(r, func(victims []*Version) {
		if response.Deleted = int64(len(victims)); !r.GetPrevKv() || len(victims) == 0 {
			return
		}
		for _, v := range victims {
			previous.add(nil, v)
		}
		if err = previous.settle(); err != nil {
			return
		}
		response.PrevKvs = make([]*mvccpb.KeyValue, len(victims))
		for i, v := range victims {
			response.PrevKvs[i] = v.KeyValue()
		}
	})
	d.header.Revision = m.now()
	response.Header = &d.header
	return response, err
}

// deleteKeys deletes the keys of the range in order, after it has shown them to found, which may be nil. Deleting nothing
// writes nothing.
func (m *Machine) deleteKeys(r *pb.DeleteRangeRequest, found func([]*Version)) {
	victims := m.victims[:0]
	reader := m.reader()
	reader.ascend(boundsOf(r.GetKey(), r.GetRangeEnd()), func(v *Version) bool {
		victims = append(victims, v)
		return true
	})
	if found != nil {
		found(victims)
	}
	for _, v := range victims {
		m.delete(v)
	}
	clear(victims)
	if cap(victims) <= victimsKept {
		m.victims = victims[:0]
	}
}

// delete writes a tombstone over a live version.
func (m *Machine) delete(prev *Version) {
	m.counts.Deletes++
	f := Fields{Key: prev.Key, Deleted: true}
	m.stamp(&f)
	t := new(Version)
	m.live.Delete(f.Key)
	m.dead.Set(f.Key, t)
	m.write(t, &f, prev)
}

// stamp gives f the next revision of the command being applied.
func (m *Machine) stamp(f *Fields) {
	f.Mod, f.Sub = m.revision+1, m.subs
	m.subs++
}

// write sets v to f and records it. v is the newest version of its key and stands in its tree already; its revision is
// the highest of all. prev is the version that it supersedes, live or tombstone, nil for none. All writes and the
// loading of a checkpoint come through here.
func (m *Machine) write(v *Version, f *Fields, prev *Version) {
	var older []past
	if prev != nil {
		// Only the newest version is appended to, so the space behind older is nobody else's.
		older = append(prev.older(), prev.past())
	}
	v.set(f, older)
	v.sum, m.checksum = v.checksum(m.checksum)
	m.prints.replace(v, prev)
	event := Event{Version: v}
	liveBefore := m.size.Live
	if prev != nil && !prev.Deleted() {
		event.Prev = prev
		m.size.Keys--
		m.size.Live -= liveBytes(prev)
		m.size.History += historyBytes(len(prev.Key), len(prev.Value))
	}
	if v.Deleted() {
		m.size.History += historyBytes(len(v.Key), 0)
	} else {
		m.size.Keys++
		m.size.Live += liveBytes(v)
	}
	m.quotas.charge(v.Key, m.size.Live-liveBefore)
	m.moveLease(v, event.Prev)
	if event.Prev != nil && event.Prev.Mod == v.Mod {
		event.Prev = m.before(v)
	}
	m.window.append(event)
	m.pending.versions = append(m.pending.versions, v)
}

// before returns what the key of v had before the revision of v, in which v is not its first write. A write that creates
// the key has nothing before it, even if the same revision deleted the key.
func (m *Machine) before(v *Version) *Version {
	if !v.Deleted() && v.Create() == v.Mod {
		return nil
	}
	first := len(v.older()) - 1
	for first > 0 && v.older()[first-1].main() == v.Mod {
		first--
	}
	return m.window.snapshot(v.Mod).event(v.older()[first].revision()).Prev
}

// liveBytes is what a live version counts for in Size.Live.
func liveBytes(v *Version) int64 { return int64(len(v.Key) + len(v.Value) + liveKeyBytes) }

// historyBytes is what a superseded version or a tombstone counts for in Size.History.
func historyBytes(key, value int) int64 {
	return int64(key + value + versionBytes + eventSlotBytes + pastBytes)
}
