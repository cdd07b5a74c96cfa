package console

import (
	"bytes"
	"encoding/json"
	"iter"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/charset"
)

// One page of a search reads at most this much.
const (
	searchRowsMax  = 10_000
	searchBytesMax = 32 << 20
	searchTimeMax  = 2 * time.Second
)

// readBudget applies those limits to one scan. It allows at least one row.
type readBudget struct {
	rows, bytes int // read so far
	deadline    time.Time
}

func newReadBudget() *readBudget { return &readBudget{deadline: time.Now().Add(searchTimeMax)} }

// spend counts a row of a size.
func (b *readBudget) spend(bytes int) {
	b.rows++
	b.bytes += bytes
}

func (b *readBudget) exhausted() bool {
	return b.rows >= searchRowsMax || b.bytes >= searchBytesMax || b.rows > 0 && time.Now().After(b.deadline)
}

// candidate is what a search needs to know about a row.
type candidate struct {
	cursor string // the parameter "from" that resumes after the row
	size   int    // bytes that were read
	match  bool
}

// results is one page of a search, or of a list without one.
type results[T any] struct {
	listing[T]
	Filtered bool // a search was made
	Scanned  int  // rows that were read, for the earlier pages too
	Stopped  bool // a limit ended the page before it was full; Next goes on
}

// search returns the first page of the rows that match. They start after the request's "from".
func search[T any](r request, rows iter.Seq2[T, error], look func(T) candidate) (results[T], error) {
	out := results[T]{Filtered: searchText(r.Get("q")) != ""}
	if r.Get("from") != "" {
		out.Prev = r.With("from", "", "scanned", "")
		out.Scanned, _ = strconv.Atoi(r.Get("scanned")) // it is only shown
	}
	var cursor string
	budget := newReadBudget()
	for row, err := range rows {
		if err != nil {
			return results[T]{}, err
		}
		c, full := look(row), len(out.Rows) == pageSize
		if budget.exhausted() || full && c.match {
			out.Stopped, out.Next = !full, r.With("from", cursor, "scanned", strconv.Itoa(out.Scanned))
			break
		}
		cursor = c.cursor
		budget.spend(c.size)
		out.Scanned++
		if c.match {
			out.Rows = append(out.Rows, row)
		} else {
			out.Filtered = true
		}
	}
	return out, nil
}

// searchText removes what pasting adds to a text.
func searchText(q string) string { return charset.TrimSpace(q) }

// matcher returns a function that reports whether any of some texts contains q, in any letter case:
// as it is, with its JSON escapes decoded, or as a page shows it. An empty q matches everything.
func matcher(q string) func(texts ...[]byte) bool {
	want := []byte(strings.ToLower(searchText(q)))
	has := func(text []byte) bool { return bytes.Contains(bytes.ToLower(text), want) }
	return func(texts ...[]byte) bool {
		return len(want) == 0 || slices.ContainsFunc(texts, func(text []byte) bool {
			return has(text) || bytes.ContainsRune(text, '\\') && has(unescapeJSON(text)) ||
				bytes.ContainsRune(want, '\\') && has([]byte(visible(string(text))))
		})
	}
}

// jsonEscapes matches a run of escapes, so that a surrogate pair stays together.
var jsonEscapes = regexp.MustCompile(`(?:\\(?:u[[:xdigit:]]{4}|["\\/bfnrt]))+`)

// unescapeJSON decodes the escapes of JSON strings. Encoders differ in which characters they escape.
func unescapeJSON(text []byte) []byte {
	return jsonEscapes.ReplaceAllFunc(text, func(escapes []byte) []byte {
		var decoded string
		_ = json.Unmarshal([]byte(`"`+string(escapes)+`"`), &decoded) // the pattern matches only valid ones
		return []byte(decoded)
	})
}

// searchBox is a form that searches the list of a page from its start.
type searchBox struct {
	Fields []searchField
	Kept   url.Values // the page's other parameters, as hidden fields
	List   string     // the link with those
}

type searchField struct{ Name, Hint, Value string }

// newSearchBox makes the field "q" with a hint, and more fields of pairs of a name and a hint.
func newSearchBox(r request, hint string, more ...string) searchBox {
	box := searchBox{Kept: url.Values{}}
	for name := range r.Values {
		box.Kept.Set(name, r.Get(name))
	}
	dropped := []string{"from", "", "scanned", "", "page", ""}
	for field := range slices.Chunk(append([]string{"q", hint}, more...), 2) {
		box.Fields = append(box.Fields, searchField{field[0], field[1], r.Get(field[0])})
		dropped = append(dropped, field[0], "")
	}
	box.List = withQuery(r.Page, box.Kept, dropped)
	box.Kept = encodeKept(box.Kept)
	return box
}

// paramEncoded is a query with the parameters that a hidden field would change, such as a name with a line break.
const paramEncoded = "encoded"

// encodeKept moves such parameters into paramEncoded.
func encodeKept(params url.Values) url.Values {
	fields, encoded := url.Values{}, url.Values{}
	for name := range params {
		if value := params.Get(name); visible(value) == value {
			fields.Set(name, value)
		} else {
			encoded.Set(name, value)
		}
	}
	if len(encoded) > 0 {
		fields.Set(paramEncoded, encoded.Encode())
	}
	return fields
}

// decodeKept undoes encodeKept.
func decodeKept(fields url.Values) url.Values {
	params, _ := url.ParseQuery(fields.Get(paramEncoded)) // as in a link, a malformed parameter is left out
	maps.Copy(params, fields)
	params.Del(paramEncoded)
	return params
}
