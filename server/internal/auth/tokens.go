package auth

import (
	"cmp"
	"container/list"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

const (
	// TokenTTLDefault is how long a token lives by default: a simple one after its last use.
	TokenTTLDefault = 5 * time.Minute
	// tokenBytesMax bounds a token that is looked at.
	tokenBytesMax = 8 << 10
	// tokensMax bounds the simple tokens that a member remembers. Beyond, the one not used for longest is forgotten.
	tokensMax = 100_000
	// tokenLetters is the length of a token's random part: etcd's.
	tokenLetters = 16
	letters      = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	// loginMark separates a secret's random part from the time of the login, in Unix milliseconds.
	loginMark = "-"
)

// ErrVerifyOnly: tokens can be checked and not signed, since there is no private key.
var ErrVerifyOnly = errors.New("auth: token signing attempted with verify-only key")

// Identity is who a token belongs to.
type Identity struct {
	User string
	// Revision is that of users and roles at the login. It is 0 without a login, which nothing revokes: for a client
	// certificate, and for the member itself.
	Revision uint64
}

// Member is the identity of the member itself.
var Member = Identity{User: "root"}

// Config configures Tokens. All of it is checked by NewTokens.
type Config struct {
	// Spec is "simple", or "jwt" with its options.
	Spec string
	// ClusterID is named by signed tokens, which no other cluster then accepts.
	ClusterID uint64
	// Incarnation, unless nil, returns the cluster's random identity, or zero while that is unknown. Signed tokens name it
	// too: a forced cluster keeps its id, and two restores of a snapshot share one.
	Incarnation func() uint64
	// Joined, unless nil, reports whether the member has applied all that was committed before its start.
	Joined func() bool
	// TTL is that of simple tokens; TokenTTLDefault if zero.
	TTL    time.Duration
	Logger *slog.Logger
	now    func() time.Time // nil for the real one
}

// Tokens makes tokens and tells whose they are. Simple tokens are assigned through the log: each member remembers them
// until they are not used for the TTL; their secret part is known to their owner only, the log and the members have its
// hash. It is safe for concurrent use.
//
// A member can apply a login at any later time, so the secret also has the time of the login. The hash protects that time
// from changes. A member accepts a token for the first time only within the TTL after the login.
type Tokens struct {
	joined func() bool
	ttl    time.Duration
	now    func() time.Time
	jwt    *signer // nil for simple tokens
	local  string

	mu    sync.Mutex // protects what follows
	byKey map[string]*list.Element
	used  *list.List // of *held, the one used last at the back
}

// held is a simple token that was assigned.
type held struct {
	key   string
	owner Identity
	ends  time.Time
	// accepted is set once the member has accepted the token.
	accepted bool
	// beforeJoin is set if the member applied the login while it caught up after its start.
	beforeJoin bool
}

// NewTokens returns tokens as configured; the error says what to change.
func NewTokens(c Config) (*Tokens, error) {
	t := &Tokens{
		joined: c.Joined, ttl: cmp.Or(c.TTL, TokenTTLDefault), now: c.now, local: "local." + rand.Text() + rand.Text(),
		byKey: make(map[string]*list.Element), used: list.New(),
	}
	if t.now == nil {
		t.now = time.Now
	}
	kind, options, _ := strings.Cut(c.Spec, ",")
	switch kind {
	case "simple":
		return t, nil
	case "jwt":
		var err error
		t.jwt, err = newSigner(options, t.now, c.Logger)
		if err != nil {
			return nil, err
		}
		t.jwt.cluster = strconv.FormatUint(c.ClusterID, 16)
		t.jwt.incarnation = c.Incarnation
		return t, nil
	default:
		return nil, fmt.Errorf("auth-token %q is neither \"simple\" nor \"jwt,...\"", c.Spec)
	}
}

// Simple reports whether tokens are assigned through the log.
func (t *Tokens) Simple() bool { return t.jwt == nil }

// Local is a token of root for this process alone.
func (t *Tokens) Local() string { return t.local }

// Secret returns the secret part of a new simple token, and its name in the log. After that name was assigned, the token
// is what Join makes of the secret and the answer.
func (t *Tokens) Secret() (secret, name string) {
	b := make([]byte, tokenLetters)
	for i := range b {
		n, _ := rand.Int(rand.Reader, big.NewInt(int64(len(letters)))) // the system's reader never fails
		b[i] = letters[n.Int64()]
	}
	secret = string(b) + loginMark + strconv.FormatInt(t.now().UnixMilli(), 10)
	return secret, nameOf(secret)
}

func nameOf(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// Join returns the token whose name was assigned.
func Join(secret, assigned string) string {
	_, index, _ := strings.Cut(assigned, ".")
	return secret + "." + index
}

// Sign returns a token for a user whose password was found right. It is for those that are not simple.
func (t *Tokens) Sign(id Identity) (string, error) { return t.jwt.sign(id) }

// Identify returns whose token it is; ok is false for one that is unknown or has expired. Whether it is revoked is
// for state.Auth to say.
func (t *Tokens) Identify(token string) (id Identity, ok bool) {
	if len(token) > tokenBytesMax {
		return id, false
	}
	if subtle.ConstantTimeCompare([]byte(token), []byte(t.local)) == 1 {
		return Member, true
	}
	if t.jwt != nil {
		return t.jwt.verify(token)
	}
	secret, index, ok := strings.Cut(token, ".")
	if !ok {
		return id, false
	}
	key := nameOf(secret) + "." + index
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.byKey[key]
	if e == nil {
		return id, false
	}
	h, now := e.Value.(*held), t.now()
	if now.After(h.ends) || !h.accepted && t.isOldLogin(secret, h, now) {
		t.forget(e)
		return id, false
	}
	h.accepted = true
	h.ends = now.Add(t.ttl)
	t.used.MoveToBack(e)
	return h.owner, true
}

// isOldLogin reports whether the login of a secret may be more than the TTL ago. If the secret has no time, that is so for
// every login from before the member has joined.
func (t *Tokens) isOldLogin(secret string, h *held, now time.Time) bool {
	_, text, _ := strings.Cut(secret, loginMark)
	millis, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return h.beforeJoin
	}
	return now.Sub(time.UnixMilli(millis)) > t.ttl
}

// Follow notes the tokens that the log has assigned. The log does not show how old they are; Identify checks that.
func (t *Tokens) Follow(events []state.AuthEvent) {
	if len(events) == 0 || t.jwt != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	beforeJoin := t.joined != nil && !t.joined()
	for _, e := range events {
		for front := t.used.Front(); front != nil && (t.used.Len() >= tokensMax || now.After(front.Value.(*held).ends)); front = t.used.Front() {
			t.forget(front)
		}
		if old := t.byKey[e.Token]; old != nil {
			t.forget(old)
		}
		owner := Identity{User: e.User, Revision: e.Revision}
		t.byKey[e.Token] = t.used.PushBack(&held{key: e.Token, owner: owner, ends: now.Add(t.ttl), beforeJoin: beforeJoin})
	}
}

func (t *Tokens) forget(e *list.Element) {
	delete(t.byKey, e.Value.(*held).key)
	t.used.Remove(e)
}
