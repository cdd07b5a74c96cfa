package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"sync"
	"uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/userjson"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/ephemeral"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

var reporter = &report.Recipe{Name: hooks.Membership, Attribute: "group", Lost: "registration was lost", Restored: "registration is restored"}

// Sentinel errors, for use with errors.Is.
var (
	// ErrDuplicateID means that another member has the id.
	ErrDuplicateID = errors.New("id belongs to another member")
	// ErrLeft is the cause of a member's context after Leave.
	ErrLeft = errors.New("member has left")
	// ErrName means that a group name, member id or item is invalid. See "Names and keys" in the package documentation.
	ErrName = errors.New("invalid name")
)

// Option is an option of Join.
type Option func(*options)

type options struct {
	session  *client.Session
	conflict ephemeral.Conflict
	even     bool
	retry    bool
	trouble  *func(error) // a pointer keeps options comparable, which is part of the API
}

// WithSession makes the membership and its Partitioner's shares use s instead of the client's default session, so they
// end when s does. s must belong to the same cluster.
func WithSession(s *client.Session) Option { return func(o *options) { o.session = s } }

// WithWait makes Join wait while another member has the id. Use it for programs that restart with the same id, whose
// old membership can last until its lease expires.
func WithWait() Option { return func(o *options) { o.conflict = ephemeral.WaitAtStart } }

// WithEvenAssignment makes the member's Partitioners divide the items evenly: members with the same items get the same
// number, or one more. In return, a member that joins or leaves also moves a few items between the others.
//
// It takes effect while every member that runs a Partitioner has this option. Otherwise all use the default assignment,
// and [OnTrouble] gets [ErrModesDiffer], so a group can change its mode in a rolling deploy.
func WithEvenAssignment() Option { return func(o *options) { o.even = true } }

// WithRetry keeps [Partitioner.Run] going when its function fails or panics for an item. The error is logged and passed to
// [OnTrouble], the other items continue, and the item is released and tried again after a pause that grows from 10 ms to 5 s.
// Without it the error ends Run, so the item moves to the next member, and can end that one too.
func WithRetry() Option { return func(o *options) { o.retry = true } }

// OnTrouble calls f with the problems that the member's Partitioner works around: each transient error, the loss of the
// cluster, a function's error that does not end Run,
// [ErrItemsDiffer], [ErrModesDiffer], and a [*client.DecodeError] for a key in the group that is not a valid
// member. f may be called concurrently and should return quickly: after a second the Partitioner continues without
// waiting, and a panic is logged.
func OnTrouble(f func(err error)) Option { return func(o *options) { o.trouble = &f } }

// record is the value of a member's key.
type record struct {
	Meta   json.RawMessage `json:"meta"`
	Shares bool            `json:"shares,omitempty"`
	Items  []string        `json:"items,omitzero"` // sorted; nil if a member that shares does not list them
	Even   bool            `json:"even,omitempty"` // it asks for the even assignment
	By     string          `json:"by"`
}

func decodeRecord(value []byte) (record, error) {
	var r record
	err := json.Unmarshal(value, &r)
	if err == nil && r.By == "" {
		err = errors.New(`record has no field "by"`)
	}
	return r, err
}

// editRecord returns the value with f applied to its record.
func editRecord(value []byte, f func(*record)) []byte {
	r, _ := decodeRecord(value) // the key keeps only values that decode
	f(&r)
	value, _ = json.Marshal(r) // cannot fail: Meta is valid JSON
	return value
}

// Member is this process's membership in a group, until Leave. It is safe for concurrent use.
type Member[M any] struct {
	client    *client.Client
	group, id string
	by        string // the incarnation
	session   *client.Session
	retry     bool // see WithRetry
	key       *ephemeral.Key
	notify    func(context.Context, error)

	mu   sync.Mutex
	runs map[*running[M]]bool // of its partitioners; protected by mu
}

// Join makes this process a member of the group until Leave. ctx applies only to the call. A Join that gives up leaves
// no key. It is a wait.
//
// Errors include [ErrDuplicateID], [ErrName], ctx's error, and a rejected write.
func Join[M any](ctx context.Context, c *client.Client, group, id string, meta M, opts ...Option) (*Member[M], error) {
	o := options{trouble: new(func(error))}
	for _, opt := range opts {
		opt(&o)
	}
	if err := errors.Join(checkGroup(group), checkSegment("member id", id)); err != nil {
		return nil, err
	}
	m := &Member[M]{
		client: c, group: group, id: id, by: uuid.New().String(), session: o.session, retry: o.retry,
		notify: callback.Notifier(reporter.For(c, group).Log, *o.trouble), runs: make(map[*running[M]]bool),
	}
	encoded, err := m.encode(meta)
	if err != nil {
		return nil, err
	}
	m.key, err = ephemeral.Create(ctx, ephemeral.Config{
		Client: c, Session: o.session, Key: m.Key(), Conflict: o.conflict, Owns: m.owns, Taken: m.taken, Removed: ErrLeft,
		Exclusive: true, Reserve: true, Recipe: reporter, Name: group,
	}, editRecord(nil, func(r *record) { r.Meta, r.Even, r.By = encoded, o.even, m.by }))
	if errors.Is(err, ErrDuplicateID) && o.conflict == ephemeral.Fail {
		return nil, fmt.Errorf("join: %w; after a crash, WithWait waits until the old membership expires", err)
	}
	if err != nil {
		return nil, fmt.Errorf("join: %w", err)
	}
	return m, nil
}

func (m *Member[M]) owns(value []byte) bool {
	r, err := decodeRecord(value)
	return err == nil && r.By == m.by
}

func (m *Member[M]) taken(kv client.KV) error {
	return fmt.Errorf("member %q: %w, with lease %s", m.Key(), ErrDuplicateID, kv.Lease)
}

func (m *Member[M]) encode(meta M) (json.RawMessage, error) {
	encoded, err := userjson.Marshal(meta)
	if err != nil {
		return nil, fmt.Errorf("member %q: encode the metadata: %w", m.Key(), err)
	}
	return encoded, nil
}

// ID returns the member's id.
func (m *Member[M]) ID() string { return m.id }

// Group returns the name of the group.
func (m *Member[M]) Group() string { return m.group }

// Key returns the member's key, without the client's namespace.
func (m *Member[M]) Key() string { return prefix(m.group) + m.id }

// Context returns a context that lasts as long as the membership. Losing the default session or the key does not end
// it, because both are restored. Its cause is [ErrLeft] after Leave, [ErrDuplicateID] if another member has taken the
// id, or the error that ended the client or a session given by WithSession.
//
// When the client or that session is closed, the id stays taken until Leave, at most for the session's stop time. An id is no
// lock, however: after the loss of the default session, another member can take it before this context ends.
func (m *Member[M]) Context() context.Context { return m.key.Context() }

// Update replaces the member's metadata, and returns once it is stored. If ctx ends first, the error can be
// [client.ErrUncertain]: the change may still be applied. A failed Update never ends the membership. It is a wait.
func (m *Member[M]) Update(ctx context.Context, meta M) error {
	encoded, err := m.encode(meta)
	if err != nil {
		return err
	}
	return m.key.Update(ctx, func(value []byte) ([]byte, error) {
		return editRecord(value, func(r *record) { r.Meta = encoded }), nil
	})
}

// Leave ends the membership. It is a request, and returns nil once the key is known to be gone. If it gives up first, it
// returns [client.ErrUncertain], and the deletion continues in the background. Later calls wait for the same deletion.
// ctx may be the member's own, or have ended.
func (m *Member[M]) Leave(ctx context.Context) error { return m.key.Remove(ctx) }

// Peer is a member as others see it.
type Peer[M any] struct {
	ID   string
	Meta M
	// Shares reports whether the member runs a Partitioner.
	Shares bool
}

// View is a group at one revision, and what has changed since the view before.
type View[M any] struct {
	Group    string
	Revision client.Revision
	Members  []Peer[M] // in the order of their ids

	Joined  []Peer[M] // new; in the first view, all
	Changed []Peer[M] // as they are now
	Left    []Peer[M] // as they were last
	Invalid []string  // keys whose values do not decode
	// Resynced reports that the group was read again, because history was compacted or the cluster was replaced:
	// members that came and went in between are missing.
	Resynced bool
}

// Members yields the group as it is, and then a view after each revision that changes it. It continues through outages,
// compaction and a re-created or restored cluster; only the last can make the revision go back. The reason why a key is
// Invalid goes to the client's logger. The loop ends with a break, or with an error when ctx is done or the error is
// permanent; see [client.IsTransient]. It is a wait.
func Members[M any](ctx context.Context, c *client.Client, group string) iter.Seq2[View[M], error] {
	return retry.Stream(ctx, c, func(yield func(View[M], error) bool) {
		if err := checkGroup(group); err != nil {
			yield(View[M]{}, err)
			return
		}
		trouble := func(err error) { warn(c, group, err) }
		dir := follow.NewDirectory(prefix(group), decodePeer[M])
		for u, err := range changes(ctx, c, group, trouble) {
			if err != nil {
				yield(View[M]{}, err)
				return
			}
			for d := range dir.Apply(u) {
				for _, err := range d.Broken {
					trouble(err)
				}
				v := View[M]{
					Group: group, Revision: dir.Revision(), Resynced: d.Resynced,
					Members: dir.Records(), Joined: d.Added, Changed: d.Changed, Left: d.Removed, Invalid: dir.InvalidKeys(),
				}
				if !yield(v, nil) {
					return
				}
			}
		}
	})
}

// changes follows the keys of a group. trouble is called with transient errors.
func changes(ctx context.Context, c *client.Client, group string, trouble func(error)) iter.Seq2[follow.Update, error] {
	return follow.Changes(ctx, c, follow.Config{Key: prefix(group), Range: client.Prefix(), Trouble: trouble})
}

// warn reports a problem of a group.
func warn(c *client.Client, group string, err error) {
	reporter.For(c, group).Trouble("group membership error", err)
}

func decodePeer[M any](id string, value []byte) (Peer[M], error) {
	r, err := decodeRecord(value)
	p := Peer[M]{ID: id, Shares: r.Shares}
	if err == nil && len(r.Meta) > 0 {
		err = userjson.Unmarshal(r.Meta, &p.Meta)
	}
	return p, err
}

// prefix is what the keys of a group's members begin with.
func prefix(group string) string { return group + "/" }

func checkGroup(group string) error {
	if err := layout.CheckName(ErrName, group, layout.RequirePath); err != nil {
		return fmt.Errorf("group: %w", err)
	}
	return nil
}

// checkSegment checks the id of a member or the name of an item.
func checkSegment(what, name string) error {
	if err := layout.CheckName(ErrName, name, layout.RequireSegment); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}
