package cmdutil

import (
	"bytes"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/latchkey-go/latchkey/internal/safejson"
)

// unsafeRune reports whether r can move the cursor, start an escape sequence, break a line or reorder text.
func unsafeRune(r rune) bool {
	return unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// Printable returns s, in Go's quotes if it would not show as one line of plain text.
func Printable(s string) string {
	if !utf8.ValidString(s) || strings.ContainsFunc(s, unsafeRune) {
		return strconv.Quote(s)
	}
	return s
}

// escapeUnsafe replaces unsafe runes by escapes.
func escapeUnsafe(s string) string {
	var out strings.Builder
	for _, r := range s {
		if unsafeRune(r) {
			fmt.Fprintf(&out, `\u%04x`, r)
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}

// SafeJSON escapes what [safejson.Append] does. Each write must be one line of JSON.
type SafeJSON struct{ To io.Writer }

// Write implements io.Writer.
func (w SafeJSON) Write(line []byte) (int, error) {
	safe := safejson.Append(make([]byte, 0, len(line)+1), bytes.TrimSuffix(line, []byte("\n")))
	if _, err := w.To.Write(append(safe, '\n')); err != nil {
		return 0, err
	}
	return len(line), nil
}

// Printer collects the text of one result.
type Printer struct {
	bytes.Buffer
	terminal bool
}

// Data returns a key or value for the simple form: byte for byte for a pipe or file, printable for a terminal.
func (p *Printer) Data(s string) string {
	if p.terminal {
		return Printable(s)
	}
	return s
}

// WriteRows writes each row as a line of comma-separated cells.
func WriteRows(w *Printer, rows [][]string) {
	for _, row := range rows {
		for i, cell := range row {
			if i > 0 {
				w.WriteString(", ")
			}
			w.WriteString(Printable(cell))
		}
		w.WriteByte('\n')
	}
}
