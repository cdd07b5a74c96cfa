package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

const (
	// letterBatch dead letters of a selection are read and changed at once.
	letterBatch = 64
	// previewTimeout limits the counting before a seek, so that a huge lag can still be skipped.
	previewTimeout = 15 * time.Second
)

const buryQuestion = "Make message {offset} a dead letter of group {group}? The later messages of its key are delivered without it."

var topicActions = map[string]action{
	"group-seek":      {label: "Seek", page: "group", target: groupTarget, plan: planSeek},
	"message-bury":    {label: "Bury", page: "group", target: groupTarget, run: buryMessage, question: buryQuestion},
	"letter-redrive":  {label: "Redrive", page: "group", target: letterTarget, leaves: true, run: redriveLetter},
	"letter-purge":    {label: "Delete", page: "group", target: letterTarget, leaves: true, plan: planPurgeLetter},
	"letters-redrive": {label: "Redrive selected", page: "group", target: groupTarget, plan: planRedriveLetters},
	"letters-purge":   {label: "Delete selected", page: "group", target: groupTarget, plan: onLetters(purging, (*rawGroup).Purge)},
}

var (
	redriving = change[letterID]{verb: "Redrive", done: "redriven", effect: "The messages are published again for this group only, oldest first."}
	purging   = change[letterID]{verb: "Delete", done: "deleted", effect: "This cannot be undone."}
)

func groupName(p url.Values) string { return "group " + p.Get("group") + " of topic " + p.Get("name") }

// seekTarget returns a position whose meaning does not change as messages arrive.
func (v *visitor) seekTarget(ctx context.Context, p url.Values) (*rawGroup, start, error) {
	to, err := parseStart(p.Get("to"))
	if err != nil {
		return nil, to, err
	}
	g, err := v.openGroup(ctx, p)
	if err != nil {
		return nil, to, err
	}
	// Opening the topic has read the store, so every message so far is up to end.
	switch end := (pubsub.Offset{Revision: v.client.Seen(), Index: math.MaxUint64}); {
	case to.latest:
		to.Start = pubsub.After(end)
	case to.after.Compare(end) > 0:
		err = fmt.Errorf("%w: position %q is beyond the end of the topic, which is %s", errInput, p.Get("to"), position(end))
	case to.ofMessage: // 1.5 may have been meant as an age
		if _, err = v.findMessage(ctx, p.Get("name"), to.after); errors.Is(err, errNotFound) {
			err = fmt.Errorf("%w: position %q is not the offset of a retained message; write an age with its unit, or revision %d",
				errInput, p.Get("to"), to.after.Revision)
		}
	}
	return g, to, err
}

// topicCreated returns the revision that tells a topic from an earlier one of the same name.
func (v *visitor) topicCreated(ctx context.Context, name string) (client.Revision, error) {
	t, _, err := pubsub.Inspect(ctx, v.client, name)
	if err != nil {
		return 0, err
	}
	extent, err := t.Extent(ctx)
	return extent.Created, err
}

func planSeek(ctx context.Context, v *visitor, p url.Values) (plan, error) {
	g, to, err := v.seekTarget(ctx, p)
	if err != nil {
		return plan{}, err
	}
	counting, cancel := context.WithTimeout(ctx, previewTimeout)
	defer cancel()
	skipped, added, err := g.PreviewSeek(counting, to.Start)
	effect := fmt.Sprintf("As it stands now, it skips %s and goes back over %s.", plural(skipped, "unhandled message"), plural(added, "earlier message"))
	switch {
	case errors.Is(err, pubsub.ErrNoGroup):
		effect = "The group does not exist, and is created."
	case err != nil && counting.Err() != nil && ctx.Err() == nil:
		effect = fmt.Sprintf("The messages that it skips or goes back over could not be counted in %s.", previewTimeout)
	case err != nil:
		return plan{}, err
	}
	return plan{
		question: fmt.Sprintf("Move %s to %s? %s Later messages are not skipped.", groupName(p), to.words, effect),
		button:   "Move the group", logged: []slog.Attr{slog.String("position", to.words)},
		run: func(ctx context.Context) (string, error) {
			return "The group was moved.", g.Seek(ctx, to.Start)
		},
	}, nil
}

func buryMessage(ctx context.Context, v *visitor, p url.Values) (string, error) {
	offset, err := parseOffset(p.Get("offset"))
	if err != nil {
		return "", err
	}
	g, err := v.openGroup(ctx, p)
	if err != nil {
		return "", err
	}
	return "The message is a dead letter now.", g.Bury(ctx, offset)
}

func (v *visitor) openLetter(ctx context.Context, p url.Values) (*rawGroup, *rawLetter, error) {
	g, err := v.openGroup(ctx, p)
	if err != nil {
		return nil, nil, err
	}
	l, err := findLetter(ctx, g, p.Get("offset"))
	return g, l, err
}

func redriveLetter(ctx context.Context, v *visitor, p url.Values) (string, error) {
	g, l, err := v.openLetter(ctx, p)
	if err != nil {
		return "", err
	}
	return "The message was published again for this group.", redriveOperation(v.client.RequestTimeout())(g, ctx, l)
}

func planRedriveLetters(ctx context.Context, v *visitor, p url.Values) (plan, error) {
	return onLetters(redriving, redriveOperation(v.client.RequestTimeout()))(ctx, v, p)
}

// redriveOperation returns a Redrive that waits for room until none of its calls has succeeded within a timeout. With the
// action's deadline, the page of a stopped group would wait for minutes.
func redriveOperation(timeout time.Duration) letterOperation {
	var redriven atomic.Int64
	return func(g *rawGroup, ctx context.Context, l *rawLetter) error {
		for {
			before := redriven.Load()
			waiting, cancel := context.WithTimeout(ctx, timeout)
			err := g.Redrive(waiting, l)
			cancel()
			if err == nil {
				redriven.Add(1)
				return nil
			}
			timedOut := errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, client.ErrUncertain)
			if !timedOut || ctx.Err() != nil || redriven.Load() == before {
				return err
			}
		}
	}
}

func planPurgeLetter(ctx context.Context, v *visitor, p url.Values) (plan, error) {
	g, l, err := v.openLetter(ctx, p)
	if err != nil {
		return plan{}, err
	}
	id := idOfLetter(l)
	return plan{
		question: fmt.Sprintf("Delete dead letter %s of %s? This cannot be undone.", id.offset, groupName(p)),
		run: func(ctx context.Context) (string, error) {
			n, err := changeLetters(ctx, g, []letterID{id}, (*rawGroup).Purge)
			if n == 0 && err == nil {
				err = fmt.Errorf("%w: the dead letter is gone", errChanged)
			}
			return "Dead letter deleted.", err
		},
	}, nil
}

// letterID identifies a dead letter. A message that is redriven and dies again has the same offset.
type letterID struct {
	offset pubsub.Offset
	died   int64
}

func idOfLetter(l *rawLetter) letterID { return letterID{l.Msg.Offset, l.At.UnixMilli()} }

// letterOperation is Redrive or Purge.
type letterOperation func(*rawGroup, context.Context, *rawLetter) error

// onLetters makes an action on a selection of dead letters.
func onLetters(words change[letterID], operation letterOperation) planner {
	return func(ctx context.Context, v *visitor, p url.Values) (plan, error) {
		g, err := v.openGroup(ctx, p)
		if err != nil {
			return plan{}, err
		}
		selected, err := choose(p, source[*rawLetter]{
			rows: g.Dead(ctx), look: lookAtLetter(p.Get("q")), // oldest first, so a scan that stops keeps the order of a key
			get: func(offset string) (*rawLetter, error) { return findLetter(ctx, g, offset) },
		}, idOfLetter)
		ch := words
		ch.noun, ch.of = "dead letter", groupName(p)
		ch.apply = func(ctx context.Context, ids []letterID) (int, error) { return changeLetters(ctx, g, ids, operation) }
		return selected.plan(ch), err
	}
}

// changeLetters applies an operation to those of some dead letters that still exist, and counts them.
func changeLetters(ctx context.Context, g *rawGroup, ids []letterID, operation letterOperation) (changed int, _ error) {
	slices.SortFunc(ids, func(a, b letterID) int { return a.offset.Compare(b.offset) })
	for len(ids) > 0 {
		page, err := g.DeadPage(ctx, ids[0].offset, min(len(ids), letterBatch))
		if err != nil || len(page) == 0 {
			return changed, err
		}
		var letters []*rawLetter
		passed := 0
		for _, l := range page {
			for ; passed < len(ids) && ids[passed].offset.Compare(l.Msg.Offset) <= 0; passed++ {
				if ids[passed] == idOfLetter(l) {
					letters = append(letters, l)
				}
			}
		}
		ids = ids[max(passed, 1):]
		n, err := inKeyOrder(letters, func(l *rawLetter) error { return operation(g, ctx, l) })
		if changed += n; err != nil {
			return changed, err
		}
	}
	return changed, nil
}

// inKeyOrder calls f for the letters of different keys at once, and for those of one key in turn until it fails.
func inKeyOrder(letters []*rawLetter, f func(*rawLetter) error) (succeeded int, failure error) {
	byKey := make(map[string][]*rawLetter)
	for _, l := range letters {
		key := cmp.Or(l.Msg.Key, l.Msg.Offset.String())
		byKey[key] = append(byKey[key], l)
	}
	var mu sync.Mutex // protects the results
	var wg sync.WaitGroup
	for _, letters := range byKey {
		wg.Go(func() {
			for _, l := range letters {
				err := f(l)
				mu.Lock()
				if failure = cmp.Or(failure, err); err == nil {
					succeeded++
				}
				mu.Unlock()
				if err != nil {
					return
				}
			}
		})
	}
	wg.Wait()
	return succeeded, failure
}
