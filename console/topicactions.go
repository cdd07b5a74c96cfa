package console

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math"
	"net/url"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

const (
	// letterBatch dead letters of a selection are read at once.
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
	"letters-redrive": {label: "Redrive selected", page: "group", target: groupTarget, plan: onLetters(redriving, redriveLetters)},
	"letters-purge":   {label: "Delete selected", page: "group", target: groupTarget, plan: onLetters(purging, purgeLetters)},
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
	return "The message was published again for this group.", g.Redrive(hiddenDeadline{ctx}, l)
}

func redriveLetters(ctx context.Context, g *rawGroup, letters iter.Seq2[*rawLetter, error]) (int, error) {
	return g.RedriveAll(hiddenDeadline{ctx}, letters)
}

// hiddenDeadline ends with its context, but reports no deadline. A redrive then waits for room only until no copy has fit for
// the client's request timeout. With the action's deadline, the page of a stopped group would wait for minutes.
type hiddenDeadline struct{ context.Context }

func (hiddenDeadline) Deadline() (time.Time, bool) { return time.Time{}, false }

func planPurgeLetter(ctx context.Context, v *visitor, p url.Values) (plan, error) {
	g, l, err := v.openLetter(ctx, p)
	if err != nil {
		return plan{}, err
	}
	id := idOfLetter(l)
	return plan{
		question: fmt.Sprintf("Delete dead letter %s of %s? This cannot be undone.", id.offset, groupName(p)),
		run: func(ctx context.Context) (string, error) {
			n, err := g.PurgeAll(ctx, lettersWith(ctx, g, []letterID{id}))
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

func purgeLetters(ctx context.Context, g *rawGroup, letters iter.Seq2[*rawLetter, error]) (int, error) {
	return g.PurgeAll(ctx, letters)
}

// letterOperation is redriveLetters or purgeLetters.
type letterOperation func(context.Context, *rawGroup, iter.Seq2[*rawLetter, error]) (int, error)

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
		ch.apply = func(ctx context.Context, ids []letterID) (int, error) {
			return operation(ctx, g, lettersWith(ctx, g, ids))
		}
		return selected.plan(ch), err
	}
}

// lettersWith yields those of some dead letters that still exist, the oldest message first.
func lettersWith(ctx context.Context, g *rawGroup, ids []letterID) iter.Seq2[*rawLetter, error] {
	return func(yield func(*rawLetter, error) bool) {
		left := slices.SortedFunc(slices.Values(ids), func(a, b letterID) int { return a.offset.Compare(b.offset) })
		for len(left) > 0 {
			page, err := g.DeadPage(ctx, left[0].offset, min(len(left), letterBatch))
			if err != nil {
				yield(nil, err)
				return
			}
			if len(page) == 0 {
				return
			}
			passed := 0
			for _, l := range page {
				for ; passed < len(left) && left[passed].offset.Compare(l.Msg.Offset) <= 0; passed++ {
					if left[passed] == idOfLetter(l) && !yield(l, nil) {
						return
					}
				}
			}
			left = left[max(passed, 1):]
		}
	}
}
