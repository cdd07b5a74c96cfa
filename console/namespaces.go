package console

import (
	"cmp"
	"context"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/observe/sampler"
)

const (
	// namespaceMark begins the name of a namespace's directory.
	namespaceMark = "ns="
	// scanPatience is how long a page waits for the list of namespaces.
	scanPatience = 3 * time.Second
	// elsewhereMax is how many other namespaces a list of queues, topics or batch sets links to.
	elsewhereMax = 20
)

// namespaceDir returns the directory of a namespace's pages. Proxies decode and clean
// paths, so it has no percent escapes: a slash is "~", and other special bytes are "=XX".
func namespaceDir(namespace string) string {
	if namespace == "" {
		return ""
	}
	escaped := strings.NewReplacer("%2F", "~", "~", "=7E", "+", "=20", "%", "=").Replace(url.QueryEscape(namespace))
	return namespaceMark + escaped + "/"
}

// escapedNamespace returns the namespace in a request's path, as namespaceDir writes it.
func escapedNamespace(r *http.Request) (string, bool) {
	dir, _ := path.Split(r.URL.Path)
	return strings.CutPrefix(path.Base(dir), namespaceMark)
}

// namespaceOf returns the namespace that a request has chosen, or "".
func namespaceOf(r *http.Request) (string, error) {
	escaped, ok := escapedNamespace(r)
	if !ok {
		return "", nil
	}
	namespace, err := url.PathUnescape(strings.NewReplacer("~", "/", "=", "%").Replace(escaped))
	if err != nil || namespace == "" {
		return "", fmt.Errorf(`%w: namespace %q: write "~" for a slash, and "=" with two hexadecimal digits for other bytes`, errInput, escaped)
	}
	return namespace, nil
}

// topOf returns the link from a request's page to the console's own directory.
func topOf(r *http.Request) string {
	if _, ok := escapedNamespace(r); ok {
		return "../"
	}
	return "./"
}

// relocate makes a result of link lead into a namespace.
func relocate(top, namespace, link string) string {
	return top + namespaceDir(namespace) + strings.TrimPrefix(link, "./")
}

// linkIn is link for a page in a namespace below the visitor's.
func (v *visitor) linkIn(prefix, page string, pairs ...string) string {
	if prefix == "" {
		return link(page, pairs...)
	}
	return relocate(v.top(), v.namespace+prefix, link(page, pairs...))
}

// top is topOf for the visitor's pages.
func (v *visitor) top() string {
	if v.namespace != "" {
		return "../"
	}
	return "./"
}

type namespacesPage struct {
	List listing[namespaceRow]
	// Others are the top-level directories that lie in no known namespace.
	Others     []namespaceRow
	MoreOthers bool
	Usage      client.Usage
	Top        string
	Err        error // why namespaces may be missing
}

type namespaceRow struct {
	sampler.Tally
	Dir     string // the link to its directory
	Current bool
	Size    sampler.Size
}

// Holds returns "queues" or "topics" if the root keeps those under the row's prefix.
func (n namespaceRow) Holds() string {
	switch n.Prefix {
	case layout.QueueRoot:
		return "queues"
	case layout.TopicRoot, layout.TopicRegistry:
		return "topics"
	}
	return ""
}

// Percent writes the row's share of a quota.
func (n namespaceRow) Percent(quota int64) string {
	share := 100 * float64(n.Size.Bytes) / float64(quota)
	if share < 0.1 {
		return "< 0.1 %"
	}
	return fmt.Sprintf("%.1f %%", share)
}

// namespaces lists all namespaces, whichever one is chosen.
func (v *visitor) namespaces(ctx context.Context, r request) (namespacesPage, error) {
	root := v.account.root
	out := namespacesPage{Top: v.top()}
	var tallies []sampler.Tally
	tallies, out.Err = root.tallies(ctx)
	cluster, _ := root.sampler.Cluster(ctx) // without it, the page has no shares of the quota
	out.Usage = cluster.Usage
	row := func(t sampler.Tally) namespaceRow {
		return namespaceRow{Tally: t, Dir: relocate(v.top(), t.Prefix, ""), Current: t.Prefix == v.namespace}
	}
	var rows []namespaceRow
	for _, t := range tallies {
		rows = append(rows, row(t))
	}
	out.List = paginate(r, rows, func(n namespaceRow) string { return n.Prefix })

	spans, err := root.readable(ctx)
	if err != nil {
		return out, err
	}
	nodes, err := listNodes(ctx, root.client, spans, "", "")
	if err != nil {
		return out, err
	}
	var others []namespaceRow
	for _, n := range nodes[:min(len(nodes), pageSize)] {
		if n.Dir && !slices.ContainsFunc(tallies[1:], func(t sampler.Tally) bool { return strings.HasPrefix(n.Path, t.Prefix) }) {
			others = append(others, row(sampler.Tally{Prefix: n.Path}))
		}
	}
	if out.List.Prev == "" {
		out.Others = paginate(r, others, func(n namespaceRow) string { return n.Prefix }).Rows
		out.MoreOthers = len(nodes) > pageSize
	}
	if err := measureRows(ctx, root.sampler, out.List.Rows); err != nil {
		return out, err
	}
	return out, measureRows(ctx, root.sampler, out.Others)
}

// measureRows adds the sizes, and puts the largest first, after the root. The root has
// all keys, whose size the cluster reports.
func measureRows(ctx context.Context, s *sampler.Sampler, rows []namespaceRow) error {
	if len(rows) > 0 && rows[0].Prefix == "" {
		rows = rows[1:]
	}
	prefixes := make([]string, len(rows))
	for i, row := range rows {
		prefixes[i] = row.Prefix
	}
	sizes, err := s.Sizes(ctx, prefixes...)
	if err != nil {
		return err
	}
	for i, size := range sizes {
		rows[i].Size = size
	}
	slices.SortStableFunc(rows, func(a, b namespaceRow) int { return cmp.Compare(b.Size.Bytes, a.Size.Bytes) })
	return nil
}

// tallies returns the visitor's namespace and those below it, without waiting long for a scan.
func (v *visitor) tallies(ctx context.Context) ([]sampler.Tally, error) {
	ctx, cancel := context.WithTimeout(ctx, scanPatience)
	defer cancel()
	return v.sampler.Namespaces(ctx)
}

// elsewhere renders what the list of queues, of topics or of batch sets leaves out: those
// beyond the sampler's limit, and those in other namespaces.
func (v *visitor) elsewhere(ctx context.Context, r request) template.HTML {
	ctx, cancel := context.WithTimeout(ctx, scanPatience)
	defer cancel()
	page := r.Page
	var number func(sampler.Tally) int
	switch {
	case page == "queues":
		number = func(t sampler.Tally) int { return t.Queues }
	case page == "topics":
		number = func(t sampler.Tally) int { return t.Topics }
	case page == "batches" && r.Get("name") == "":
		number = func(t sampler.Tally) int {
			sets, _ := v.sampler.In(t.Prefix).BatchSets(ctx) // tallies reports the error of the scan
			return len(sets)
		}
	default:
		return ""
	}
	type chip struct {
		Prefix, Link string
		N            int
	}
	tallies, err := v.tallies(ctx)
	out := struct {
		Page        string
		Own, Listed int
		Chips       []chip
		Err         error
	}{Page: page, Own: number(tallies[0]), Listed: sampler.ListMax, Err: err}
	for _, t := range tallies[1:] {
		if n := number(t); n > 0 && len(out.Chips) < elsewhereMax {
			out.Chips = append(out.Chips, chip{t.Prefix, v.linkIn(t.Prefix, page), n})
		}
	}
	return mustRender("elsewhere", out)
}
