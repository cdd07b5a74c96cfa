package latchkey

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// unsafeRune reports whether r can move the cursor, start an escape sequence, break a line or reorder text.
func unsafeRune(r rune) bool {
	return unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// printable returns s, in Go's quotes if it would not show as one line of plain text.
func printable(s string) string {
	if !utf8.ValidString(s) || strings.ContainsFunc(s, unsafeRune) {
		return strconv.Quote(s)
	}
	return s
}

// escapeUnsafe replaces unsafe runes by JSON's escapes, so JSON keeps its meaning.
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

// printer collects the text of one result.
type printer struct {
	bytes.Buffer
	terminal bool
}

// data returns a key or value for the simple form: byte for byte for a pipe or file, printable for a terminal.
func (p *printer) data(s string) string {
	if p.terminal {
		return printable(s)
	}
	return s
}

// writeRows writes each row as a line of comma-separated cells.
func writeRows(w *printer, rows [][]string) {
	for _, row := range rows {
		for i, cell := range row {
			if i > 0 {
				w.WriteString(", ")
			}
			w.WriteString(printable(cell))
		}
		w.WriteByte('\n')
	}
}
