// Package render keeps a file in step with the cluster's services, keys and leaders.
//
//	read ──► execute ──► write a candidate ──► check ──► rename ──► reload ──► watch what was read
//	  ▲                                                                               │
//	  └──────────── a change, an outage, a retry, or the end of KeepLost ◄────────────┘
//
// Each rendering reads everything again, and watches only say when to. So a template may read other things each time,
// and compaction needs no special case.
//
// Invariants:
//  1. The file always has a complete rendering that has passed the check, or what it had before the start.
//  2. From before a rename until a reload has succeeded, a marker exists beside the file. It outlasts a crash.
//  3. What instances and leaders have registered is a [Value] or a valid address, so it prints as one word.
//  4. For KeepLost after another cluster was found, a file that exists is not replaced.
package render

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"text/template"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/errclass"
)

const (
	settle         = 200 * time.Millisecond // changes within this time share a rendering
	commandTimeout = time.Minute
	editInterval   = 5 * time.Second // between two comparisons of the file
	executionsMax  = 5               // of the template for one rendering
)

// retries are the pauses after failures. While the cluster cannot be read, they do not grow.
var retries = backoff.Policy{Min: time.Second, Max: 30 * time.Second}

// Config configures a Renderer.
type Config struct {
	Client   *client.Client
	Template *template.Template // from Parse
	// NewTemplates may be nil. Run replaces Template with each one that it receives, and renders again.
	NewTemplates <-chan *template.Template
	Out          string
	// Check and Reload may be nil. They must return when ctx ends.
	Check  func(ctx context.Context, candidate string) error
	Reload func(ctx context.Context) error
	// KeepLost is how long a service without instances is rendered with its last ones, and how long a new or restored
	// cluster leaves the file as it is. Both hold for the next process too.
	KeepLost time.Duration
	// Timeout limits the read of a leader, which otherwise waits through an outage.
	Timeout time.Duration
	Notef   func(format string, args ...any)
}

// Renderer renders one file. It is not safe for concurrent use.
type Renderer struct {
	conf      Config
	services  map[string]*lastSeen
	warned    map[string]bool // by the last complete rendering
	origin    origin
	heldUntil time.Time // as it was last reported
	rights    *rights   // that the file last had, in case it is deleted
}

// Parse parses a template that may use the functions of this package.
func Parse(name, text string) (*template.Template, error) {
	return template.New(name).Option("missingkey=zero").Funcs(new(view).funcs(context.Background())).Parse(text)
}

// New returns a Renderer.
func New(conf Config) *Renderer { return &Renderer{conf: conf, services: make(map[string]*lastSeen)} }

// Text returns a rendering, and changes no file.
func (r *Renderer) Text(ctx context.Context) ([]byte, error) {
	v := r.render(ctx)
	return v.text, v.err
}

// Once brings the file up to date, or returns why it has not.
func (r *Renderer) Once(ctx context.Context) error {
	if err := r.recall(); err != nil {
		return err
	}
	v := r.render(ctx)
	if _, err := r.apply(ctx, v); err != nil {
		return err
	}
	if r.heldUntil.IsZero() || v.confirms(r.conf.Out) {
		return nil
	}
	return fmt.Errorf("%s is not up to date: it is from before the cluster was replaced or restored; --keep-lost=0 renders it now", r.conf.Out)
}

// Run keeps the file up to date until ctx ends, or the cluster refuses the user. It reports other errors, and retries.
func (r *Renderer) Run(ctx context.Context) error {
	if err := r.recall(); err != nil {
		return err
	}
	var failures int
	var reported string
	for {
		v := r.render(ctx)
		changed, err := r.apply(ctx, v)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errclass.Denied.Has(err):
			return err
		case err != nil:
			problem := err.Error()
			if v.unread { // the text varies during one outage
				problem, failures = "unread", 0
			}
			if problem != reported {
				r.conf.Notef("%v; retrying", err)
			}
			v.renderAgainAt(time.Now().Add(retries.Delay(failures)))
			failures, reported = failures+1, problem
		case !r.heldUntil.IsZero(): // it is not up to date
		case changed || reported != "":
			r.conf.Notef("%s is up to date", r.conf.Out)
			failures, reported = 0, ""
		}
		if t := r.awaitChange(ctx, v); t != nil {
			r.conf.Template = t
		}
		backoff.Sleep(ctx, settle)
	}
}

// render executes the template until it gives the same result twice in a row, because one execution can read before
// and after a transaction. Under constant change it returns the last result, which the watches then correct.
func (r *Renderer) render(ctx context.Context) (v *view) {
	for range executionsMax {
		before := v
		if v = execute(ctx, &r.conf, r.services); v.unread || before != nil && v.equal(before) {
			break
		}
	}
	if v.err != nil {
		return v
	}
	maps.DeleteFunc(r.services, func(name string, _ *lastSeen) bool { return len(v.instances[name]) == 0 && !v.named[name] })
	v.warnOfMisprints()
	for _, warning := range slices.Sorted(maps.Keys(v.warnings)) {
		if !r.warned[warning] {
			r.conf.Notef("%s", warning)
		}
	}
	r.warned = v.warnings
	return v
}

// apply writes a rendering, unless the file is held. A reload that is still due runs even if that fails.
func (r *Renderer) apply(ctx context.Context, v *view) (changed bool, err error) {
	f, err := openFile(r.conf.Out)
	if err != nil {
		return false, err
	}
	r.rights = cmp.Or(f.rights, r.rights)
	f.rights = r.rights
	f.check = r.conf.Check
	f.reload = r.conf.Reload
	r.checkOrigin(ctx, v)
	if !f.exists && !r.origin.Replaced.IsZero() && v.hasLost { // a new file gets no instances of the earlier cluster
		clear(r.services)
		*v = *r.render(ctx)
	}
	held := r.hold(v, f)
	if v.err == nil || held {
		if err := r.remember(ctx, f); err != nil { // first, so that a crash leaves no instance in the file alone
			r.conf.Notef("cannot save the cluster and the last instances for the next process: %v", err)
		}
	}
	switch {
	case held:
	case v.err != nil:
		err = v.err
	default:
		changed, err = f.replace(ctx, v.text)
	}
	if err != nil {
		err = fmt.Errorf("%s is unchanged: %w", r.conf.Out, err)
	}
	return changed, errors.Join(err, f.reloadIfDue(ctx))
}

// checkOrigin finds out from which cluster a view has read. If that fails, the view has failed.
func (r *Renderer) checkOrigin(ctx context.Context, v *view) {
	if len(v.read) == 0 || v.unread || errclass.Denied.Has(v.err) {
		return
	}
	if err := r.origin.check(ctx, r.conf.Client); err != nil {
		v.fail(err)
	}
}

// hold reports whether the file stays as it is, because what a new or restored cluster lacks may be about to return.
func (r *Renderer) hold(v *view, f *file) bool {
	until := r.origin.Replaced.Add(r.conf.KeepLost)
	if !f.exists || !time.Now().Before(until) {
		r.origin.Replaced = time.Time{}
		r.heldUntil = time.Time{}
		return false
	}
	if v.unread || errclass.Denied.Has(v.err) {
		return false
	}
	if !until.Equal(r.heldUntil) {
		r.heldUntil = until
		r.conf.Notef("the cluster is new or was restored; %s stays as it is for %v (--keep-lost)", r.conf.Out, time.Until(until).Round(time.Second))
	}
	v.renderAgainAt(until)
	return true
}

// awaitChange returns when what a view has read may have changed, or cannot be watched. It returns a template if that
// comes first.
func (r *Renderer) awaitChange(ctx context.Context, v *view) *template.Template {
	c := r.conf.Client
	ctx, wake := context.WithCancel(ctx)
	var watches sync.WaitGroup
	defer watches.Wait()
	defer wake()
	if !v.due.IsZero() {
		defer time.AfterFunc(time.Until(v.due), wake).Stop()
	}
	if v.unread {
		clear(v.read)
	}
	for d := range v.read {
		watches.Go(func() {
			defer wake()
			opts := append(d.options(), client.FromRevision(v.revision+1), client.OnTrouble(func(error) { wake() }))
			for batch, err := range c.WatchBatches(ctx, d.key, opts...) {
				if err != nil {
					retries.Wait(ctx, 0) // a watch that is always refused turns into polling
				} else if c.Epoch() != v.epoch || slices.ContainsFunc(batch.Events, d.concerns) {
					return
				}
			}
		})
	}
	watches.Go(func() { r.reportEdit(ctx) })
	select {
	case t := <-r.conf.NewTemplates:
		return t
	case <-ctx.Done():
		return nil
	}
}

// reportEdit warns if the file changes before ctx ends. It does not undo the change, which may be an operator's repair.
func (r *Renderer) reportEdit(ctx context.Context) {
	before, err := os.ReadFile(r.conf.Out)
	if err != nil {
		return
	}
	for backoff.Sleep(ctx, editInterval) {
		if now, err := os.ReadFile(r.conf.Out); err != nil || !bytes.Equal(now, before) {
			r.conf.Notef("%s was changed or removed by another program; the next change in the cluster, or a restart, replaces it", r.conf.Out)
			return
		}
	}
}
