package console

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"html/template"
	"iter"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/latchkey-go/latchkey/internal/charset"
	"github.com/latchkey-go/latchkey/internal/traceback"
)

const (
	// previewBytes and valueBytes limit what a row and a page show of a value.
	previewBytes = 160
	valueBytes   = 64 << 10
)

// templates has one set for a console that allows changes, and one for a read-only one.
var templates = sync.OnceValue(func() map[bool]*template.Template {
	sets := make(map[bool]*template.Template)
	for _, readOnly := range []bool{false, true} {
		sets[readOnly] = template.Must(template.New("").Funcs(template.FuncMap{
			"link": link, "writable": func() bool { return !readOnly },
			"count": count[int], "count64": count[int64], "size": size, "span": span, "ago": ago, "when": when, "utc": utc,
			"preview": preview, "shorten": shorten, "shortError": shortError, "format": format, "spark": spark, "plural": plural[int],
			"less": func(n int) int { return n - 1 }, "stale": func(t time.Time) bool { return time.Since(t) > 3*refreshEvery },
			"buttons": func(b ...button) []button { return b }, "searchbox": newSearchBox, "position": position,
			"tenantLabel": tenantLabel,
			"visible":     escaper(visible), "visibleLines": escaper(visibleLines),
		}).ParseFS(files, "templates/*.html"))
		escapeOutputs(sets[readOnly])
	}
	return sets
})

// render executes a template. html/template keeps markup in the data from taking effect,
// and escapeOutputs does the same for control characters.
func render[T any](name string, readOnly bool, data T) (template.HTML, error) {
	var out strings.Builder
	if err := templates()[readOnly].ExecuteTemplate(&out, name, data); err != nil {
		return "", err
	}
	return template.HTML(out.String()), nil
}

// mustRender is render for templates that cannot fail on any data.
func mustRender[T any](name string, data T) template.HTML {
	out, err := render(name, false, data)
	if err != nil {
		panic(err)
	}
	return out
}

// isText reports whether a value is text, rather than binary data.
func isText(value []byte) bool {
	return utf8.Valid(value) && !bytes.ContainsFunc(value, func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) })
}

// cut returns at most n bytes of a value, without splitting a character.
func cut(value []byte, n int) []byte {
	if len(value) <= n {
		return value
	}
	for i := 1; i < utf8.UTFMax && !utf8.RuneStart(value[n]); i++ {
		n--
	}
	return value[:n]
}

// preview returns the start of a value, for one line.
func preview(value []byte) string {
	start := cut(value, previewBytes)
	text := string(start)
	if !isText(start) {
		start = start[:min(len(start), 24)]
		text = fmt.Sprintf("% x", start)
	}
	if len(start) < len(value) {
		text += "…"
	}
	return text
}

func shorten(text string) string {
	if len(text) <= previewBytes {
		return text
	}
	return string(cut([]byte(text), previewBytes)) + "…"
}

// shortError returns the start of a stored error, without its traceback.
func shortError(text string) string { return shorten(traceback.Strip(text)) }

// formatted is a value prepared for reading.
type formatted struct {
	Kind string // JSON, text or binary
	Text string
	Size int64
	Cut  bool // Text has only the start
}

func format(value []byte) formatted {
	start := cut(value, valueBytes)
	out := formatted{Kind: "text", Text: string(start), Size: int64(len(value)), Cut: len(start) < len(value)}
	if !isText(start) {
		out.Kind, out.Text = "binary", hex.Dump(start)
		return out
	}
	unmarked := bytes.TrimPrefix(value, []byte(charset.Mark))
	var indented bytes.Buffer
	if !out.Cut && json.Valid(unmarked) && nesting(unmarked) <= 32 && json.Indent(&indented, unmarked, "", "  ") == nil {
		out.Kind, out.Text = "JSON", indented.String()
	}
	return out
}

// jsonToken matches a string with the colon of a name, a bracket, a literal, or what separates them.
var jsonToken = regexp.MustCompile(`"(?:[^"\\]|\\.)*":?|[\[\]{}]|[\s,:]+|[^\s"\[\]{},:]+`)

// Tokens yields the style class and the text of each token of a JSON value.
func (f formatted) Tokens() iter.Seq2[string, string] {
	return func(yield func(class, text string) bool) {
		for _, token := range jsonToken.FindAllString(f.Text, -1) {
			class := "literal"
			if strings.ContainsAny(token[len(token)-1:], "[]{},: \n") {
				class = ""
			} else if token[0] == '"' {
				class = "string"
			}
			if !yield(class, token) {
				return
			}
		}
	}
}

// nesting returns the depth of a JSON value: indentation grows with its square.
func nesting(value []byte) (deepest int) {
	depth := 0
	for _, token := range jsonToken.FindAll(value, -1) {
		switch token[0] {
		case '[', '{':
			depth++
		case ']', '}':
			depth--
		}
		deepest = max(deepest, depth)
	}
	return deepest
}

// count writes a number with thousands separators.
func count[T int | int64](n T) string {
	s := strconv.FormatInt(int64(n), 10)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// plural writes a count with its noun.
func plural[T int | int64](n T, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return count(n) + " " + noun
}

func size(n int64) string {
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	value, unit := float64(n)/1024, 0
	for ; value >= 1024; unit++ {
		value /= 1024
	}
	return fmt.Sprintf("%s %ciB", strings.TrimSuffix(fmt.Sprintf("%.1f", value), ".0"), "KMGTPE"[unit])
}

// span writes a duration with its two largest units.
func span(d time.Duration) string {
	s := int64(max(d, 0) / time.Second)
	switch {
	case s < 60:
		return fmt.Sprintf("%ds", s)
	case s < 3600:
		return fmt.Sprintf("%dm %02ds", s/60, s%60)
	case s < 86400:
		return fmt.Sprintf("%dh %02dm", s/3600, s/60%60)
	}
	return fmt.Sprintf("%dd %dh", s/86400, s/3600%24)
}

// utc writes a time to the second.
func utc(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 MST") }

// ago writes the time since t.
func ago(t time.Time) string {
	if t.IsZero() {
		return "–"
	}
	return span(time.Since(t))
}

// when writes a time relative to now.
func when(t time.Time) string {
	switch {
	case t.IsZero():
		return "–"
	case time.Until(t) > 0:
		return "in " + span(time.Until(t))
	}
	return ago(t) + " ago"
}
