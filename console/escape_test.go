package console

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Each control character follows a Q, so that a line break of the data differs from one of a template.
const (
	controlText  = "Q\nQ\tQ\rQ\x00Q\x1bQ\u0085Q\u202eQ\u2028Q\u200bZ"
	controlShown = `Q\nQ\tQ\rQ\x00Q\x1bQ\u0085Q\u202eQ\u2028Q\u200bZ`
)

var (
	rawControl  = regexp.MustCompile(`[\x00-\x08\x0b-\x1f\x7f-\x{9f}\x{200b}\x{2028}\x{202e}\x{fffd}]|Q[\n\t]`)
	showsBreaks = regexp.MustCompile(`(?s)<(pre|textarea)\b.*?</(pre|textarea)>`)
)

func requireEscaped(t *testing.T, where, text string) {
	t.Helper()
	text = showsBreaks.ReplaceAllStringFunc(text, strings.NewReplacer("\n", "", "\t", "").Replace)
	if at := rawControl.FindStringIndex(text); at != nil {
		t.Fatalf("%s has a control character: %q", where, text[max(at[0]-80, 0):at[1]])
	}
}

// fillWithControls puts control characters into every field that accepts them. It returns
// links to what it has made, which lists may not have yet.
func fillWithControls(r *topicRig) (links []string) {
	t, ctx, c, text := r.t, r.t.Context(), r.client, controlText
	// named tries names with fewer and fewer of them.
	named := func(page string, create func(name string) error) {
		var err error
		for _, name := range []string{text, "Q\u202e", "plain"} {
			if err = create(page + name); err == nil {
				links = append(links, link(page, "name", page+name))
				break
			}
		}
		require.NoError(t, err)
	}
	lease, err := c.Grant(ctx, time.Hour)
	require.NoError(t, err)
	_, err = c.Put(ctx, text+"/"+text+"\xff", []byte("Q\nQ\tZ"), client.WithLease(lease.ID))
	require.NoError(t, err)
	named("lock", func(name string) error {
		_, err := lock.New(c, name, lock.WithOwner(text), lock.WithInfo(text)).Acquire(ctx)
		return errors.Join(err, lock.RequestRelease(ctx, c, name, lock.Request{By: text, Reason: text}))
	})
	named("election", func(name string) error {
		_, err := election.New[string](c, name, election.WithIdentity(text)).Campaign(ctx, text)
		return err
	})
	named("barrier", func(name string) error {
		_, err := barrier.NewCyclic(c, name, 2, barrier.WithMember(text)).Join(ctx)
		return err
	})
	named("service", func(name string) error {
		_, err := discovery.Register(ctx, c, discovery.Instance[string]{Service: name, ID: name, Addr: name, Zone: text, Version: text, Meta: text})
		return err
	})
	var q *queue.Queue[string]
	named("queue", func(name string) (err error) {
		q, err = queue.Open[string](ctx, c, name, queue.WithShards(1))
		return err
	})
	_, err = q.Enqueue(ctx, text, queue.Header(strings.ReplaceAll(text, "\x00", ""), text)) // a name must have no NUL
	require.NoError(t, err)
	for job, err := range q.Jobs(ctx) {
		require.NoError(t, errors.Join(err, job.Finish(ctx, queue.Discard(errors.New(text)))))
		break
	}
	r.bury(text, text)
	_, err = r.topic.Publish(ctx, text, pubsub.Key(text))
	require.NoError(t, err)
	r.run(func(*pubsub.Msg[string]) error { return errors.New(text) }, func(l pubsub.Lag) bool { return l.Failing == 1 })
	r.forgetSamples()
	return append(links, link("topic", "name", "t"))
}

// The test follows every link, gives every page the characters as parameters, and then sends every form.
func TestControlCharactersAreEscapedEverywhere(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTopicRig(t)
		key := controlText + "/" + controlText + "\xff"
		todo := append(fillWithControls(r), "./", link("keys", "prefix", controlText+"/"), link("key", "key", key))
		for name := range pages {
			todo = append(todo, link(name), link(name, "q", key, "prefix", key), link(name, "name", key, "group", key, "key", key, "id", key, "offset", key))
		}
		seen, shown, forms := map[string]bool{}, map[string]bool{}, map[string]bool{}
		for ; len(todo) > 0; todo = todo[1:] {
			if target := todo[0]; !seen[target] {
				seen[target] = true
				require.Less(t, len(seen), 2000)
				w := r.send(http.MethodGet, target, "")
				page := w.Body.String()
				require.Less(t, w.Code, 500, "%s: %s", target, page)
				requireEscaped(t, target, page)
				name, _, _ := strings.Cut(strings.TrimPrefix(target, "./"), "?")
				shown[name] = shown[name] || w.Code == 200 && strings.Contains(page, controlShown)
				todo = append(todo, submatches(`href="(\./[a-z]*(?:\?[^"#]*)?)[#"]`, page)...)
				for _, form := range submatches(`action="(\./do[^"]*)"`, page) {
					forms[form] = true
				}
			}
		}
		for _, name := range strings.Fields("queue job topic message group letter locks lock election barrier service keys key edit lease") {
			assert.True(t, shown[name], "the page %q shows the characters", name)
		}
		require.Contains(t, r.page(link("edit", "key", key)), "\nQ\nQ\tZ</textarea>", "a text area keeps line breaks")

		for _, form := range slices.Sorted(maps.Keys(forms)) {
			body := "all=yes&to=" + url.QueryEscape(key)
			var out outcome
			require.NoError(t, json.Unmarshal(r.send(http.MethodPost, form, body, header("Accept", "application/json")).Body.Bytes(), &out))
			requireEscaped(t, form, out.Message+out.Button)
			requireEscaped(t, form, r.send(http.MethodPost, form, body).Body.String())
		}
		r.send(http.MethodPost, link("do", "action", "key-delete", "key", key, "revision", "1"), "confirmed=yes")
		require.Contains(t, r.log.String(), strings.ReplaceAll(controlShown, `\`, `\\`))
		for line := range strings.Lines(r.log.String()) {
			var fields map[string]any
			require.NoError(t, json.Unmarshal([]byte(line), &fields))
			if fields["msg"] == "console action" {
				requireEscaped(t, "the log", fmt.Sprint(fields))
			}
		}

		w := httptest.NewRecorder()
		require.NoError(t, (&eventStream{w: w}).send(view{Trouble: controlText}))
		require.Contains(t, w.Body.String(), strings.ReplaceAll(controlShown, `\`, `\\`), "the banner")
	})
}
