package retention

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// logStore is what a pass needs of a topic's records, history and consumers.
type logStore interface {
	// save writes the history and raises the floor to a bound, unless that is empty.
	// It returns client.ErrConflict if the history or the limits have changed since s was read.
	save(ctx context.Context, s *store.State, floor string) error
	// commits yields the commits in (from, until] as segments without times. It adds overhead bytes for each record.
	commits(ctx context.Context, from sequence.Position, until client.Revision, overhead int64, yield func(store.Segment) bool) error
	// Since returns the position before the first record in (from, until] that was
	// published at a time or later, or else the position after until.
	Since(ctx context.Context, from sequence.Position, until client.Revision, ms int64) (sequence.Position, error)
	// handled returns the revision up to which all consumers have
	// handled the records after from, or until if that is lower.
	handled(ctx context.Context, from sequence.Position, until client.Revision) (client.Revision, error)
	// countLosses adds the records that are cut and not yet deleted to the losses of consumers.
	countLosses(ctx context.Context, s *store.State) error
	// sweep deletes the records from an id on that were created up to a revision.
	sweep(ctx context.Context, from string, until client.Revision) (int64, error)
}

// guardStore is what a pass needs of the age guard's keys and lease.
type guardStore interface {
	// readGuard reads the keys, and then the lease.
	readGuard(ctx context.Context) (storedGuard, error)
	// saveGuard writes the keys, with a new lease if g needs one, unless another pass has written them since g was read.
	saveGuard(ctx context.Context, g *ageGuard) error
}

// passKind says what has caused a pass. The package comment has the rules of each kind.
type passKind int

const (
	regularPass passKind = iota // a publisher or consumer of the topic
	exactPass                   // Trim
	idlePass                    // a new reader or a round
)

// Result is the outcome of a pass.
type Result struct {
	Until client.Revision // messages up to it have been, or are being, deleted
	Keys  int64           // deleted by this pass
}

// pass trims a topic once, from a State that was just read. One goroutine owns it.
type pass struct {
	store.State
	kind   passKind
	log    logStore
	guards guardStore
	clock  func() time.Time
}

func (p *pass) history() history { return history{&p.History} }

func (p *pass) limits() limits { return limits(p.Retention) }

// run takes the steps that the package comment lists. It returns client.ErrConflict if another pass has written first.
func (p *pass) run(ctx context.Context) (Result, error) {
	if p.Retention.Age <= 0 {
		return p.trim(ctx, guardBounds{})
	}
	guard, err := loadGuard(ctx, p.guards, &p.History, p.Retention.Age)
	if err != nil {
		return Result{}, err
	}
	res, err := p.trim(ctx, guard.bounds(p.kind, p.Revision))
	if err != nil || len(p.History.Segments) == 0 {
		return res, err
	}
	return res, updateGuard(ctx, p.guards, guard, p.history().last().Until, p.kind)
}

// loadGuard reads the age guard as of now.
func loadGuard(ctx context.Context, guards guardStore, h *store.History, maxAge time.Duration) (*ageGuard, error) {
	stored, err := guards.readGuard(ctx)
	if err != nil {
		return nil, err
	}
	return newAgeGuard(stored, history{h}, maxAge), nil
}

// updateGuard gives the records up to a revision a mark, and saves the guard if necessary.
func updateGuard(ctx context.Context, guards guardStore, g *ageGuard, newest client.Revision, kind passKind) error {
	save := g.cover(newest, kind)
	if !save {
		return nil
	}
	err := guards.saveGuard(ctx, g)
	if errors.Is(err, client.ErrNoSpace) {
		return nil // a full store takes no fresh records either
	}
	return err
}

// trim takes steps 2 to 6, within the guard's bounds.
func (p *pass) trim(ctx context.Context, guard guardBounds) (Result, error) {
	h := p.history()
	now := p.clock().UnixMilli()
	hasTail, err := p.addTail(ctx, now, guard.marked)
	if err != nil {
		return Result{}, err
	}
	before := p.History
	before.Segments = slices.Clone(h.Segments)
	if err := p.cutMissing(ctx); err != nil {
		return Result{}, err
	}
	if err := p.addNewRecords(ctx, now); err != nil {
		return Result{}, err
	}

	bounds, err := p.bounds(ctx, now, before.Revision, guard)
	if err != nil {
		return Result{}, err
	}
	if err := p.cut(ctx, bounds); err != nil {
		return Result{}, err
	}
	h.compact(p.Retention.Age)

	res := Result{Until: h.Trimmed.Until}
	floor := h.raisedFloor(p.Floor, before.Revision)
	if floor != "" || hasTail || h.differs(&before, p.limits()) {
		if err := p.log.save(ctx, &p.State, floor); err != nil {
			return res, err
		}
	}
	res.Keys, err = p.deleteCut(ctx)
	return res, err
}

// addTail adds a segment for the tail, which would otherwise count as published now. It reports whether there was one.
func (p *pass) addTail(ctx context.Context, now int64, marked client.Revision) (bool, error) {
	h := p.history()
	date, ok := h.tailDate(p.limits(), now, marked)
	if !ok {
		return false, nil
	}
	end, err := p.log.Since(ctx, h.last().End(), marked, date)
	if err != nil {
		return false, err
	}
	h.Segments = append(h.Segments, store.Segment{Until: end.Revision, At: date, Floor: end.From})
	pieces, err := p.split(ctx, len(h.Segments)-1)
	if err != nil || pieces == 0 {
		return false, err
	}
	h.Revision = end.Revision
	return true, nil
}

// cutMissing cuts, as uncounted, what a pass on a full store has deleted without saving (invariant 3). If the records are
// missing because another pass has cut them since the state was read, this one is overtaken when it saves.
func (p *pass) cutMissing(ctx context.Context) error {
	h := p.history()
	filled, ok := h.firstWithRecords()
	if !ok {
		return nil
	}
	emptyUntil := h.last().Until
	err := p.log.commits(ctx, h.Trimmed.End(), p.Revision, p.Overhead, func(oldest store.Segment) bool {
		emptyUntil = oldest.Until - 1
		return false
	})
	if err != nil || emptyUntil < filled.Until {
		return err
	}
	h.cutEmpty(emptyUntil)
	p.Uncounted = emptyUntil
	return nil
}

// addNewRecords adds segments for the records since the last pass. Under a size limit it also counts the earlier segments
// that have no counts.
func (p *pass) addNewRecords(ctx context.Context, now int64) error {
	h := p.history()
	date := h.observe(now, p.Retention.Age)
	h.Segments = append(h.Segments, store.Segment{Until: p.Revision, At: date, Floor: p.Floor})
	h.Revision = p.Revision
	h.setOverhead(p.limits(), p.Overhead)
	newest := len(h.Segments) - 1
	for i := newest; i >= 0; i-- {
		needsCount := p.limits().sized() && h.Segments[i].Messages == 0
		if i == newest || needsCount {
			if _, err := p.split(ctx, i); err != nil {
				return err
			}
		}
	}
	return nil
}

// split replaces segment i by counted pieces and returns their number: none if it has no records. Without a size limit
// it only looks for a record.
func (p *pass) split(ctx context.Context, i int) (int, error) {
	h := p.history()
	whole := h.Segments[i]
	pieces := history{new(store.History)}
	err := p.log.commits(ctx, h.Previous(i).End(), whole.Until, p.Overhead, func(commit store.Segment) bool {
		if !p.limits().sized() {
			pieces.Segments = []store.Segment{whole}
			return false
		}
		commit.At = whole.At
		pieces.addCommit(p.limits(), commit)
		return true
	})
	if err != nil {
		return 0, err
	}
	h.replace(i, pieces.Segments)
	return len(pieces.Segments), nil
}

// bounds returns what the pass may cut. previous is the revision of the previous pass.
func (p *pass) bounds(ctx context.Context, now int64, previous client.Revision, guard guardBounds) (b cutBounds, err error) {
	h := p.history()
	b = cutBounds{until: previous, guard: guard, hostTime: now, trustedTime: min(now, h.Clock)}
	if p.kind == exactPass {
		b.until = p.Revision
		b.trustedTime = now
	}
	if p.Retention.Interest && len(h.Segments) > 0 {
		b.handled, err = p.log.handled(ctx, h.Trimmed.End(), previous)
	}
	return b, err
}

// cut cuts whole segments, and then parts of the oldest ones that are left.
func (p *pass) cut(ctx context.Context, b cutBounds) error {
	h := p.history()
	r := p.limits()
	h.cut(r, b)
	for r.farExceeded(h.total()) && h.Segments[0].Until <= b.until {
		pieces, err := p.split(ctx, 0)
		if err != nil {
			return err
		}
		h.cut(r, b)
		if pieces <= 1 {
			break
		}
	}
	if p.kind != exactPass || r.Age <= 0 {
		return nil
	}
	oldestKept := b.hostTime - r.Age.Milliseconds()
	end, err := p.log.Since(ctx, h.Trimmed.End(), max(b.guard.allowed, h.Trimmed.Until), oldestKept)
	if err != nil {
		return err
	}
	h.cutAt(end, oldestKept)
	return nil
}

// deleteCut counts and then deletes the records that this or an earlier pass has cut (invariant 2). It returns their number.
func (p *pass) deleteCut(ctx context.Context) (int64, error) {
	h := p.history()
	if h.swept() {
		return 0, nil
	}
	if err := p.log.countLosses(ctx, &p.State); err != nil {
		return 0, err
	}
	deleted, err := p.log.sweep(ctx, h.Deleted, h.Trimmed.Until)
	if err != nil {
		return deleted, err
	}
	h.Deleted = h.Trimmed.Floor
	h.Swept = h.Trimmed.Until
	err = p.log.save(ctx, &p.State, "")
	if errors.Is(err, client.ErrConflict) {
		return deleted, nil // a later pass saves that they are deleted
	}
	return deleted, err
}
