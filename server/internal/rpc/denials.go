package rpc

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// loggedKeyLength limits a key in the log.
const loggedKeyLength = 256

// denialLog logs refused logins and missing permissions. A client's error has etcd's text, which names neither the user
// nor the key. In each loglimit.Period a denial is logged once, and at most loglimit.SubjectsMax of them.
type denialLog struct {
	log *slog.Logger

	mu     sync.Mutex // protects the fields below
	since  time.Time  // the start of the period
	logged map[denial]bool
}

type denial struct{ message, user string }

// due reports whether d is to be logged now.
func (l *denialLog) due(d denial) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.since) >= loglimit.Period {
		l.since = time.Now()
		l.logged = make(map[denial]bool)
	}
	if l.logged[d] || len(l.logged) >= loglimit.SubjectsMax {
		return false
	}
	l.logged[d] = true
	return true
}

// logDenial logs a denial of the call of ctx.
func (g *Guard) logDenial(ctx context.Context, level slog.Level, d denial, details ...slog.Attr) {
	if !g.denials.due(d) {
		return
	}
	attrs := []slog.Attr{slog.String("user", d.user)}
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil {
		attrs = append(attrs, slog.String("from", p.Addr.String()))
	}
	g.denials.log.LogAttrs(ctx, level, d.message, append(attrs, details...)...)
}

// logRefusedLogin logs why a login has failed.
func (g *Guard) logRefusedLogin(ctx context.Context, user string, err error) {
	if g.backend.Auth().User(user) == nil {
		user = "(no such user)" // the name may be a misplaced password
	}
	g.logDenial(ctx, slog.LevelWarn, denial{"refused a login", user}, slog.String("err", err.Error()))
}

// logDenied logs the first permission that a request lacks. That is no warning, because correct programs try what they may
// not do: a read-only subscriber tries to trim its topic.
func (g *Guard) logDenied(ctx context.Context, id auth.Identity, row auth.Row, m proto.Message) {
	a := g.backend.Auth()
	if a.User(id.User) == nil {
		g.logDenial(ctx, slog.LevelWarn, denial{"denied a request: the certificate's user does not exist", id.User})
		return
	}
	if _, ok := m.(*pb.RangeRequest); ok {
		return // the caller knows the key, and a recipe's probe at its start would hide the user's next denial
	}
	var last state.Need
	err := row.Visit(m, func(n state.Need) error {
		last = n
		return a.Check(callerOf(id, a), n, g.backend)
	})
	if err != nil {
		g.logDenial(ctx, slog.LevelInfo, denial{"denied a request: the user lacks a permission", id.User},
			slog.String("request", string(proto.MessageName(m).Name())), slog.String("needs", describeNeed(last)))
	}
}

func describeNeed(n state.Need) string {
	keys := fmt.Sprintf("%.*s", loggedKeyLength, n.Key)
	if len(n.End) > 0 {
		keys += fmt.Sprintf(" up to %.*s", loggedKeyLength, n.End)
	}
	switch n.Right {
	case state.RightRead:
		return "read on " + keys
	case state.RightWrite:
		return "write on " + keys
	case state.RightReadLeased:
		return fmt.Sprintf("read on all keys of lease %x", n.Lease)
	case state.RightWriteLeased:
		return fmt.Sprintf("write on all keys of lease %x", n.Lease)
	case state.RightReadAllLeased:
		return "read on the keys of all leases"
	default:
		return "the role root"
	}
}
