package cmdutil

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/internal/symptom"
)

// ConnectAs returns a client for conf and the flags. The caller closes it.
func (a *App) ConnectAs(conf client.Config) (*client.Client, error) {
	var err error
	if conf.TLS, err = a.security.config(a.Endpoints, cmp.Or(a.FileLog, a.Warnings())); err != nil {
		return nil, err
	}
	conf.Endpoints = a.Endpoints
	conf.Namespace = a.namespace
	if a.TimeoutSet {
		conf.RequestTimeout = a.Timeout
	}
	conf.Username, conf.Password = a.Login.User, a.Login.Password
	if a.Dial != nil {
		conf.Dialer = a.Dial
	}
	conf.Logger = cmp.Or(conf.Logger, slog.New(slog.DiscardHandler)) // commands report errors in their own words
	c, err := client.New(conf)
	if err != nil {
		return nil, UsageErrorf("--endpoints %s: %w", strings.Join(a.Endpoints, ","), err)
	}
	return c, nil
}

// Warnings returns the logger for a command that waits through outages, and so has no error to report them with.
func (a *App) Warnings() *slog.Logger { return warningsTo(a.Notes()) }

func warningsTo(w io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// Outages is Warnings for a command that reports everything else in its own words.
func (a *App) Outages() *slog.Logger { return slog.New(outageLog{a.Warnings().Handler()}) }

// outageLog passes on only the records that are [loglimit.Essential], such as the start and the end of an outage.
type outageLog struct{ slog.Handler }

func (h outageLog) Handle(ctx context.Context, r slog.Record) error {
	if !loglimit.IsEssential(ctx) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h outageLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return outageLog{h.Handler.WithAttrs(attrs)}
}

func (h outageLog) WithGroup(name string) slog.Handler { return outageLog{h.Handler.WithGroup(name)} }

// WithClient runs f with a client, and closes it afterwards.
func (a *App) WithClient(f func(*client.Client) error) error {
	return a.WithClientAs(client.Config{}, f)
}

// WithClientAs is WithClient with settings beyond those of the flags.
func (a *App) WithClientAs(conf client.Config, f func(*client.Client) error) error {
	c, err := a.ConnectAs(conf)
	if err != nil {
		return err
	}
	return errors.Join(a.Explain(f(c)), c.Close())
}

// WithMember is WithClient for what waits for a member however long there is none. It fails
// if there is none to begin with: most likely the endpoints are wrong, and nobody would know.
func (a *App) WithMember(ctx context.Context, f func(*client.Client) error) error {
	return a.WithClientAs(client.Config{Logger: a.Warnings()}, func(c *client.Client) error {
		if err := a.Reach(ctx, c); err != nil {
			return err
		}
		return f(c)
	})
}

// Reach returns an error if no member answers. What one says does not matter.
func (a *App) Reach(ctx context.Context, c *client.Client) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	if _, err := c.Members(ctx); errors.Is(err, client.ErrUnavailable) {
		return err
	}
	return nil
}

// Explain adds what to do about an error, where that is known.
func (a *App) Explain(err error) error {
	var failed *client.Error
	switch {
	case errors.Is(err, client.ErrUncertain):
		return ExitCode{exitUncertain, fmt.Errorf("%w: check whether it took effect before you repeat it", err)}
	case errors.Is(err, client.ErrUnauthenticated) && a.Login.User == "":
		return fmt.Errorf("%w: log in with --user NAME[:PASSWORD]", err)
	case errors.Is(err, client.ErrPermissionDenied) && errors.As(err, &failed) && failed.Key != "" && a.namespace == "":
		return fmt.Errorf("%w: if the user is limited to a prefix, pass it as --namespace", err)
	case errors.As(err, new(*client.QuotaError)):
		return fmt.Errorf("%w (del, queue purge, topic trim; quota set)", err)
	case errors.Is(err, client.ErrQuotaNotFound):
		return fmt.Errorf("%w: latchkey quota list prints the exact prefixes", err)
	case errors.Is(err, client.ErrNoSpace):
		return fmt.Errorf("%w: delete data (del, queue purge, topic trim) or raise --quota-backend-bytes; see also latchkey alarm list", err)
	case errors.Is(err, symptom.ErrAwaitsFounders):
		return err // it says what to do
	case errors.Is(err, client.ErrNoLeader):
		return fmt.Errorf("%w: is a majority of the members running? (latchkey status, with all of them in --endpoints)", err)
	case errors.Is(err, client.ErrUnavailable) && errors.Is(err, symptom.ErrUnhealthyCluster):
		return fmt.Errorf("%w: the change could cost the quorum; members count as healthy 5 s after they connect (latchkey health --cluster)", err)
	case errors.Is(err, client.ErrUnavailable) && errors.Is(err, symptom.ErrConnectionLimit):
		return err // it names the limit
	case errors.Is(err, client.ErrUnavailable) && isHeld(err):
		return fmt.Errorf("%w: %s", err, a.whyHeld())
	case errors.Is(err, client.ErrUnavailable) && isSecurity(err):
		return fmt.Errorf("%w: check the TLS settings (https:// in --endpoints, --cacert, --cert, --key)", err)
	case errors.As(err, &failed) && failed.Code == codes.DeadlineExceeded:
		return err // a member was reached, and was too slow
	case errors.Is(err, client.ErrUnavailable):
		return fmt.Errorf("%w: is a member running at %s? (latchkey server starts one, --endpoints chooses others)",
			err, strings.Join(a.Endpoints, ","))
	}
	return err
}

// NoteEndpoint writes a line about the failure of one of several endpoints.
func (a *App) NoteEndpoint(endpoint string, err error) {
	alone := *a
	alone.Endpoints = []string{endpoint}
	a.Notef("%s: %s", endpoint, MessageOf(alone.Explain(err)))
}

// isSecurity reports whether a connection was accepted, and then failed in a way that TLS settings can cause.
func isSecurity(err error) bool {
	return errors.Is(err, symptom.ErrHandshake) || errors.Is(err, symptom.ErrNoPreface)
}

// WithEndpoint is WithClient for a client that talks to one endpoint and no other member.
func (a *App) WithEndpoint(endpoint string, f func(*client.Client) error) error {
	alone := *a
	alone.Endpoints = []string{endpoint}
	return alone.WithClientAs(client.Config{DisableFallback: true}, f)
}

// isHeld reports whether the client gave up on a connection that was accepted and never greeted.
func isHeld(err error) bool {
	return errors.Is(err, symptom.ErrNoPreface) && errors.Is(err, symptom.ErrClosedLocally)
}
