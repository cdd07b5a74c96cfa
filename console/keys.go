package console

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/clientutil/readable"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
)

const (
	// previewBatch values are read at once, until a page has read previewBudget bytes.
	previewBatch  = 10
	previewBudget = 1 << 20
)

// node is a key, or a directory: all keys that share a prefix up to a slash.
type node struct {
	Path, Name string
	Dir        bool
	Keys       int64      // in a directory; zero if the visitor may not count them
	KV         *client.KV // nil for a directory, or if the value was not read
}

// Size returns the length of the value.
func (n node) Size() int64 { return int64(len(n.KV.Value)) }

type keysPage struct {
	Crumbs []node
	Nodes  listing[node]
}

// parentOf returns the directory of a key.
func parentOf(key string) string { return key[:strings.LastIndexByte(key, '/')+1] }

// crumbs returns the directories that lead to a key or prefix, and its last segment.
func crumbs(key string) []node {
	var out []node
	end := 0
	for segment := range strings.SplitAfterSeq(key, "/") {
		if segment == "" || len(out) == pageSize {
			break
		}
		end += len(segment)
		out = append(out, node{Path: key[:end], Name: segment, Dir: strings.HasSuffix(segment, "/")})
	}
	return out
}

func (v *visitor) keys(ctx context.Context, r request) (keysPage, error) {
	prefix := r.Get("prefix")
	spans, err := v.readable(ctx)
	if err != nil {
		return keysPage{}, err
	}
	nodes, err := listNodes(ctx, v.client, readable.Within(spans, readable.Prefix(prefix)), prefix, r.Get("from"))
	if err != nil {
		return keysPage{}, err
	}
	out := keysPage{Crumbs: crumbs(prefix), Nodes: cursorPage(r, nodes, func(n node) string { return n.Path })}
	return out, describeNodes(ctx, v.client, out.Nodes.Rows)
}

// listNodes returns the first nodes below a prefix, from a key on. It jumps over the
// content of directories, so its cost depends on the page size and not on the keys.
func listNodes(ctx context.Context, c *client.Client, spans []readable.Span, prefix, from string) ([]node, error) {
	var nodes []node
	for _, span := range spans {
		if n := len(nodes); n > 0 && nodes[n-1].Dir { // the directory may reach into this span
			from = keyrange.PrefixEnd(nodes[n-1].Path)
		}
		span.From = max(span.From, from)
		if span.Empty() {
			continue
		}
		scan := paging.Scan{
			From: span.From,
			End:  span.End,
			Read: paging.Get(c, client.KeysOnly(), client.Limit(pageSize+1)),
			Skip: func(last client.KV) string { return directoryBelow(prefix, last.Key) },
		}
		for page, err := range scan.Pages(ctx) {
			if err != nil {
				return nil, err
			}
			nodes = appendNodes(nodes, prefix, page.KVs)
			if len(nodes) > pageSize {
				return nodes, nil
			}
		}
	}
	return nodes, nil
}

// appendNodes appends a node for each key directly under prefix, and one for all keys of a directory.
func appendNodes(nodes []node, prefix string, kvs []client.KV) []node {
	for _, kv := range kvs {
		n := node{Path: kv.Key}
		if dir := directoryBelow(prefix, kv.Key); dir != "" {
			n = node{Path: dir, Dir: true}
		}
		n.Name = n.Path[len(parentOf(prefix)):]
		if len(nodes) == 0 || nodes[len(nodes)-1].Path != n.Path {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// directoryBelow returns a key up to and including its first slash after prefix, or "" if it has none there.
func directoryBelow(prefix, key string) string {
	slash := strings.IndexByte(key[len(prefix):], '/')
	if slash < 0 {
		return ""
	}
	return key[:len(prefix)+slash+1]
}

// describeNodes adds the counts of directories and the values of keys.
func describeNodes(ctx context.Context, c *client.Client, nodes []node) error {
	budget := previewBudget
	for batch := range slices.Chunk(nodes, previewBatch) {
		ops := make([]client.Op, len(batch))
		for i, n := range batch {
			if ops[i] = client.OpGet(n.Path); n.Dir {
				ops[i] = client.OpGet(n.Path, client.Prefix(), client.CountOnly())
			} else if budget <= 0 {
				ops[i] = client.OpGet(n.Path, client.CountOnly())
			}
		}
		res, err := c.Txn().Then(ops...).Commit(ctx)
		if errors.Is(err, client.ErrPermissionDenied) {
			continue // a directory of which the visitor may read only a part
		} else if err != nil {
			return err
		}
		for i, result := range res.Results {
			batch[i].Keys = result.Get.Count
			for _, kv := range result.Get.KVs {
				batch[i].KV = &kv
				budget -= len(kv.Value)
			}
		}
	}
	return nil
}

type keyPage struct {
	Crumbs []node
	Leaf   string // the last segment of the key
	client.KV
}

// IsGate reports whether the key is a closed gate that names its holder.
func (p keyPage) IsGate() bool { return layout.IsGate(p.Value) }

func (v *visitor) key(ctx context.Context, r request) (keyPage, error) {
	kv, err := v.client.GetOne(ctx, r.Get("key"))
	parent := parentOf(kv.Key)
	return keyPage{crumbs(parent), kv.Key[len(parent):], kv}, err
}

type editPage struct {
	client.KV // zero for a new key
	Text      string
	Hex       bool
}

// edit uses hexadecimal for every value that a text area would not return unchanged.
func (v *visitor) edit(ctx context.Context, r request) (editPage, error) {
	if r.ReadOnly {
		return editPage{}, errReadOnly
	}
	if r.Get("key") == "" {
		return editPage{}, nil
	}
	kv, err := v.client.GetOne(ctx, r.Get("key"))
	if text := string(kv.Value); utf8.ValidString(text) && !strings.ContainsFunc(text, hidden) {
		return editPage{KV: kv, Text: text}, err
	}
	return editPage{KV: kv, Text: fmt.Sprintf("% x", kv.Value), Hex: true}, err
}

// putKey writes a key if its revision is the one that the visitor saw, zero for a new key.
func putKey(ctx context.Context, v *visitor, p url.Values) (string, error) {
	revision, err := number(p, "revision")
	if err != nil {
		return "", err
	}
	// Browsers send every line break of a text area as CRLF.
	value := []byte(strings.ReplaceAll(p.Get("value"), "\r\n", "\n"))
	if p.Get("encoding") == "hex" {
		if value, err = hex.DecodeString(strings.Join(strings.Fields(p.Get("value")), "")); err != nil {
			return "", fmt.Errorf("%w: the value must be pairs of hexadecimal digits: %w", errInput, err)
		}
	}
	put := client.OpPut(p.Get("key"), value)
	if revision != 0 {
		put = client.OpPut(p.Get("key"), value, client.KeepLease())
	}
	return "Saved.", swap(ctx, v.client, p.Get("key"), revision, put)
}

func deleteKey(ctx context.Context, v *visitor, p url.Values) (string, error) {
	revision, err := number(p, "revision")
	if err != nil {
		return "", err
	}
	return "Key deleted.", swap(ctx, v.client, p.Get("key"), revision, client.OpDelete(p.Get("key")))
}

func swap(ctx context.Context, c *client.Client, key string, revision int64, op client.Op) error {
	if key == "" {
		return client.ErrEmptyKey
	}
	res, err := c.Txn().If(client.ModRevision(key).Equal(client.Revision(revision))).Then(op).Commit(ctx)
	switch {
	case err != nil || res.Succeeded:
		return err
	case revision == 0:
		return fmt.Errorf("%w: the key %q exists already", errChanged, key)
	}
	return fmt.Errorf("%w: the key %q has changed since revision %d; load it again", errChanged, key, revision)
}

type watchPage struct {
	Crumbs []node
	tail
}

func (v *visitor) watch(ctx context.Context, r request) (watchPage, error) {
	prefix := r.Get("prefix")
	// This read checks the permission each time; a watch may outlive it.
	res, err := v.client.Get(ctx, prefix, client.Prefix(), client.CountOnly())
	if err != nil {
		return watchPage{}, err
	}
	from := res.Revision + 1
	f, err := v.feeds.get("watch:"+prefix, func(ctx context.Context, f *feed) error {
		start := client.FromRevision(from)
		from = 0 // after a failure, go on with the present
		for e, err := range v.client.Watch(ctx, prefix, client.Prefix(), start) {
			if err != nil {
				return err
			}
			f.add(event{At: time.Now(), Position: fmt.Sprint(e.KV.ModRevision), Kind: e.Type.String(), Key: e.KV.Key, Preview: preview(e.KV.Value)})
		}
		return nil
	})
	if err != nil {
		return watchPage{}, err
	}
	return watchPage{crumbs(prefix), f.tail()}, nil
}
