package state

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// rangeKeys answers a range request. Count is the number of keys in the range, whatever the limit and the filters; More
// tells that the limit cut something off.
func (r *reader) rangeKeys(q *pb.RangeRequest, a Allowance) (*pb.RangeResponse, error) {
	rev, err := r.resolve(q.GetRevision())
	if err != nil {
		return nil, err
	}
	b := boundsOf(q.GetKey(), q.GetRangeEnd())
	switch {
	case b.single && rev == r.revision:
		v, _ := r.live.Get(b.from)
		m := meter{allowance: a}
		if v != nil && !q.GetCountOnly() {
			m.add(q, v)
		}
		if err := m.settle(); err != nil {
			return nil, err
		}
		return r.answerOne(q, v), nil
	case q.GetCountOnly():
		return r.answer(q, nil, r.countAt(b, rev), false), nil
	}
	s, n := newSelection(q, a), 0
	if rev == r.revision {
		n = r.selectLive(b, &s)
	} else if n, err = r.selectAt(b, rev, &s); err != nil {
		return nil, err
	}
	versions, err := s.result()
	if err != nil {
		return nil, err
	}
	return r.answer(q, versions, n, s.more), nil
}

// countAt returns the number of keys in the range at revision rev.
func (r *reader) countAt(b bounds, rev int64) int {
	live := r.count(b)
	if rev == r.revision {
		return live
	}
	if added, ok := r.addedSince(b, rev, live); ok {
		return live - added
	}
	n := 0
	r.ascendAt(b, rev, func(*Version, int) bool { n++; return true })
	return n
}

// addedSince returns the keys that were created in the range after revision rev, less those that were deleted. It
// returns false if the store's events since then are more than limit, or not all in memory.
func (r *reader) addedSince(b bounds, rev int64, limit int) (added int, ok bool) {
	if r.history.First() > rev+1 {
		return 0, false
	}
	for e := range r.history.From(rev + 1) {
		if limit == 0 {
			return 0, false
		}
		limit--
		v := e.Version
		if v.Key < b.from || b.above(v.Key) {
			continue
		}
		i := v.at(v.Mod)
		if !v.record(i).deleted() {
			added++
		}
		if i > 0 && !v.record(i-1).deleted() {
			added--
		}
	}
	return added, true
}

// selectLive offers the live versions of the range to s until it has enough, and returns the number of keys in the range.
func (r *reader) selectLive(b bounds, s *selection) int {
	n, open := 0, true
	visit := func(v *Version) bool {
		n, open = n+1, s.add(v)
		return open
	}
	if s.reverse {
		r.descend(b, visit)
	} else {
		r.ascend(b, visit)
	}
	if open {
		return n
	}
	return r.count(b)
}

// selectAt is selectLive at an older revision. It loads only the versions that s asks for, but in the reverse order it
// walks the whole range.
func (r *reader) selectAt(b bounds, rev int64, s *selection) (count int, err error) {
	type place struct {
		newest *Version
		i      int
	}
	var places []place // only for the reverse order
	open := true
	offer := func(newest *Version, i int) bool {
		var v *Version
		v, err = r.load(newest, i)
		return err == nil && s.add(v)
	}
	r.ascendAt(b, rev, func(newest *Version, i int) bool {
		count++
		if s.reverse {
			places = append(places, place{newest, i})
		} else {
			open = offer(newest, i)
		}
		return open
	})
	if !open && err == nil {
		return r.countAt(b, rev), nil
	}
	for k := len(places) - 1; k >= 0 && open; k-- {
		open = offer(places[k].newest, places[k].i)
	}
	return count, err
}

// selection picks, orders and cuts the versions of a range as etcd does. The walk offers them in the order of their
// keys, descending when reverse.
type selection struct {
	q       *pb.RangeRequest
	limit   int64 // versions to return, MaxInt64 for all
	reverse bool
	sorted  bool // an order other than the walk's
	sign    int  // -1 when that order descends
	// bounded: versions has the best limit so far, and fewer than as many others. Otherwise it is a list, and the walk
	// may end when the list has one more than limit.
	bounded  bool
	versions []*Version
	listed   int64 // versions of the list, with those that were only counted
	more     bool  // something beyond limit matched
	meter    meter
}

func newSelection(q *pb.RangeRequest, a Allowance) selection {
	s := selection{q: q, limit: q.GetLimit(), sign: 1, meter: meter{allowance: a}}
	if s.limit <= 0 {
		s.limit = math.MaxInt64
	}
	order := q.GetSortOrder()
	switch q.GetSortTarget() {
	case pb.RangeRequest_VERSION, pb.RangeRequest_CREATE, pb.RangeRequest_MOD, pb.RangeRequest_VALUE:
		s.sorted = order == pb.RangeRequest_ASCEND || order == pb.RangeRequest_DESCEND || order == pb.RangeRequest_NONE
		// A quirk of etcd's: with a target but no order it sorts ascending, but cuts first, unless there are filters.
		s.bounded = s.sorted && (order != pb.RangeRequest_NONE || hasFilters(q)) && s.limit != math.MaxInt64
		if order == pb.RangeRequest_DESCEND {
			s.sign = -1
		}
	default:
		s.reverse = order == pb.RangeRequest_DESCEND
	}
	return s
}

func hasFilters(q *pb.RangeRequest) bool {
	return q.GetMinModRevision() != 0 || q.GetMaxModRevision() != 0 ||
		q.GetMinCreateRevision() != 0 || q.GetMaxCreateRevision() != 0
}

// matches reports whether v passes the request's revision filters; zero is no filter.
func matches(q *pb.RangeRequest, v *Version) bool {
	return (q.GetMinModRevision() == 0 || v.Mod >= q.GetMinModRevision()) &&
		(q.GetMaxModRevision() == 0 || v.Mod <= q.GetMaxModRevision()) &&
		(q.GetMinCreateRevision() == 0 || v.Create() >= q.GetMinCreateRevision()) &&
		(q.GetMaxCreateRevision() == 0 || v.Create() <= q.GetMaxCreateRevision())
}

// add offers the next version of the walk and reports whether more are wanted.
func (s *selection) add(v *Version) bool {
	switch {
	case !matches(s.q, v):
	case s.bounded:
		s.offer(v)
	case s.listed == s.limit && !s.sorted:
		s.more = true
		return false
	case s.listed > s.limit:
		return false
	default:
		s.listed++
		if s.meter.add(s.q, v); s.meter.last == Granted {
			s.versions = append(s.versions, v)
		}
	}
	return s.meter.last != Refused
}

// compare orders two versions by the sort target, and equal ones by key, so that the answer is the same everywhere.
func (s *selection) compare(a, b *Version) int {
	c := 0
	switch s.q.GetSortTarget() {
	case pb.RangeRequest_VERSION:
		c = cmp.Compare(a.Count(), b.Count())
	case pb.RangeRequest_CREATE:
		c = cmp.Compare(a.Create(), b.Create())
	case pb.RangeRequest_MOD:
		c = cmp.Compare(a.Mod, b.Mod)
	case pb.RangeRequest_VALUE:
		c = bytes.Compare(a.Value, b.Value)
	}
	if c != 0 {
		return s.sign * c
	}
	return cmp.Compare(a.Key, b.Key)
}

// offer keeps v unless limit better versions are known, and cuts when it has twice as many as it needs.
func (s *selection) offer(v *Version) {
	if s.more && s.compare(v, s.versions[s.limit-1]) > 0 {
		return
	}
	if s.versions == nil {
		s.versions = make([]*Version, 0, 2) // all that a lock's limit of 1 takes
	}
	if s.versions = append(s.versions, v); int64(len(s.versions)/2) == s.limit {
		s.cut()
	}
}

// cut puts the versions in order and drops those beyond the limit.
func (s *selection) cut() {
	if s.sorted {
		slices.SortFunc(s.versions, s.compare)
	}
	if int64(len(s.versions)) > s.limit {
		s.versions, s.more = s.versions[:s.limit], true
	}
}

// result returns the selected versions in order.
func (s *selection) result() ([]*Version, error) {
	s.cut()
	if s.bounded {
		for _, v := range s.versions {
			s.meter.add(s.q, v)
		}
	}
	return s.versions, s.meter.settle()
}

// rangeResponse is a response and its header in one allocation.
type rangeResponse struct {
	response pb.RangeResponse
	header   pb.ResponseHeader
}

// answer builds a response. All of its key-values come from one allocation, and all of their keys from another: they are
// marshalled and dropped together.
func (r *reader) answer(q *pb.RangeRequest, versions []*Version, count int, more bool) *pb.RangeResponse {
	a := new(rangeResponse)
	a.header.Revision = r.revision
	a.response.Header, a.response.Count, a.response.More = &a.header, int64(count), more
	if len(versions) == 0 {
		return &a.response
	}
	total := 0
	for _, v := range versions {
		total += len(v.Key)
	}
	keys := make([]byte, 0, total)
	slab := make([]mvccpb.KeyValue, len(versions))
	a.response.Kvs = make([]*mvccpb.KeyValue, len(versions))
	for i, v := range versions {
		kv, start := &slab[i], len(keys)
		keys = append(keys, v.Key...)
		kv.Key = keys[start:len(keys):len(keys)]
		v.fill(kv)
		if q.GetKeysOnly() {
			kv.Value = nil
		}
		a.response.Kvs[i] = kv
	}
	return &a.response
}

// pointResponse is the answer for one key in one allocation.
type pointResponse struct {
	rangeResponse
	kv  mvccpb.KeyValue
	kvs [1]*mvccpb.KeyValue
}

// answerOne is answer for the range of one key, whose version is v, nil when it does not exist.
func (r *reader) answerOne(q *pb.RangeRequest, v *Version) *pb.RangeResponse {
	switch {
	case v == nil:
		return r.answer(q, nil, 0, false)
	case q.GetCountOnly() || !matches(q, v):
		return r.answer(q, nil, 1, false)
	}
	a := new(pointResponse)
	a.header.Revision = r.revision
	a.kv.Key = []byte(v.Key)
	v.fill(&a.kv)
	if q.GetKeysOnly() {
		a.kv.Value = nil
	}
	a.kvs[0] = &a.kv
	a.response.Header, a.response.Count, a.response.Kvs = &a.header, 1, a.kvs[:]
	return &a.response
}
