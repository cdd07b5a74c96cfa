package cmdutil

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// Answer is a result in the three forms of --output. The simple form is made
// for shells, the table for eyes, and the JSON, one object to a line, for
// programs. What cannot be a table prints its simple form instead.
type Answer struct {
	Simple func(w *Printer)
	Table  *Table
	JSON   any
}

// Print writes an answer in the form that the flags ask for, in one write.
func (a *App) Print(r Answer) error { return a.PrintAll([]Answer{r}) }

// PrintAll is Print for several answers, in one write.
func (a *App) PrintAll(answers []Answer) error {
	var out Printer
	_, out.terminal = TerminalOf(a.Out)
	for _, r := range answers {
		switch {
		case a.Output == "json":
			encoder := json.NewEncoder(SafeJSON{&out})
			encoder.SetEscapeHTML(false)
			if err := encoder.Encode(r.JSON); err != nil {
				return fmt.Errorf("print result: %w", err)
			}
		case a.Output == "table" && r.Table != nil:
			r.Table.write(&out, ColorOf(a.Out))
		default:
			r.Simple(&out)
		}
	}
	if err := a.WriteOut(out.Bytes()); err != nil {
		return fmt.Errorf("print result: %w", err)
	}
	return nil
}

// Table is rows of cells under a header.
type Table struct {
	Header []string
	Rows   [][]string
}

// Add appends a row.
func (t *Table) Add(cells ...string) { t.Rows = append(t.Rows, cells) }

// columnWidthMax is the widest cell that widens its column. A wider one shifts only the rest of its own row.
const columnWidthMax = 100

// write aligns the columns with spaces: cells are data and may contain
// anything, so what would break a line is quoted.
func (t *Table) write(w *Printer, color bool) {
	widths := make([]int, len(t.Header))
	lines := append([][]string{t.Header}, t.Rows...)
	for _, line := range lines {
		for i, cell := range line {
			line[i] = Printable(cell)
			if width := utf8.RuneCountInString(line[i]); width <= columnWidthMax {
				widths[i] = max(widths[i], width)
			}
		}
	}
	for n, line := range lines {
		var out strings.Builder
		for i, cell := range line {
			out.WriteString(cell)
			if i < len(line)-1 {
				out.WriteString(strings.Repeat(" ", max(0, widths[i]-utf8.RuneCountInString(cell))+2))
			}
		}
		fmt.Fprintln(w, Paint(color && n == 0, Bold, strings.TrimRight(out.String(), " ")))
	}
}

// WriteOut writes to the standard output. If its reader has stalled, it gives up stalledWrite after a signal.
func (a *App) WriteOut(b []byte) error {
	return a.awaitWrite(func() error {
		_, err := a.Out.Write(b)
		return err
	})
}

// awaitWrite returns the result of write, or an error stalledWrite after a signal.
func (a *App) awaitWrite(write func() error) error {
	done := make(chan error, 1)
	go func() { done <- write() }()
	select {
	case err := <-done:
		return err
	case <-a.Interrupt:
	}
	select {
	case err := <-done:
		return err
	case <-time.After(stalledWrite):
		return errors.New("standard output is not being read")
	}
}

// stalledWrite is how long a write may take before its reader counts as stalled.
const stalledWrite = time.Second

// OpenNotes makes Notes a Log, so that the state of the standard error holds up nothing. Call flush before the exit.
func (a *App) OpenNotes() (flush func()) {
	a.notes = NewLog(a.ErrOut)
	a.FileLog = a.Warnings()
	return a.flushOutput
}

// flushOutput writes what is left of both streams. If they carry the output of commands, it waits for slow readers until
// a signal comes, as any filter does.
func (a *App) flushOutput() {
	if a.relay != nil {
		if !a.relay.Wait() {
			a.Notef("the remaining output of commands is lost: standard output is not being read")
		}
		a.notes.Wait(a.Interrupt)
	}
	a.notes.Flush()
}

// Notes returns the writer for the program's messages, which go to the standard error.
func (a *App) Notes() io.Writer {
	if a.notes == nil {
		return a.ErrOut
	}
	return a.notes
}

// Notef writes one line to the standard error.
func (a *App) Notef(format string, args ...any) {
	fmt.Fprintln(a.Notes(), "latchkey:", oneLine(fmt.Sprintf(format, args...)))
}

// Text is a key or a value in JSON: a string if it is UTF-8, and else an
// object, {"base64": "..."}, so that no byte is lost.
type Text string

// MarshalJSONTo implements [jsonv2.MarshalerTo].
func (t Text) MarshalJSONTo(out *jsontext.Encoder) error {
	if utf8.ValidString(string(t)) {
		return out.WriteToken(jsontext.String(string(t)))
	}
	return jsonv2.MarshalEncode(out, map[string][]byte{"base64": []byte(t)})
}

// HexID is an id as every command prints and takes it.
type HexID uint64

func (id HexID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// MarshalText implements encoding.TextMarshaler.
func (id HexID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// The colours that are used, as escape sequences of terminals.
const (
	Bold  = "1"
	Red   = "31"
	Green = "32"
)

// Paint wraps s in a colour, if colours are wanted at all.
func Paint(wanted bool, color, s string) string {
	if !wanted {
		return s
	}
	return "\x1b[" + color + "m" + s + "\x1b[0m"
}

// ColorOf says whether to write colours to w: only to a terminal, and only if
// nobody asked for none (https://no-color.org).
func ColorOf(w io.Writer) bool {
	_, ok := TerminalOf(w)
	return ok && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
}

// Commas writes the rows without a header, as scripts for etcdctl read them.
func (t *Table) Commas(w *Printer) { WriteRows(w, t.Rows) }

// BytesOf prints a size for people: three digits and a unit.
func BytesOf(n int64) string {
	const units = "KMGTPE"
	if n < 1000 {
		return fmt.Sprintf("%d B", n)
	}
	value, unit := float64(n)/1000, 0
	for value >= 999.5 && unit < len(units)-1 {
		value, unit = value/1000, unit+1
	}
	return fmt.Sprintf("%.3g %cB", value, units[unit])
}

// Decimal formats a number for a table.
func Decimal[N ~int64 | ~uint64](n N) string {
	if n < 0 {
		return strconv.FormatInt(int64(n), 10)
	}
	return strconv.FormatUint(uint64(n), 10)
}

// Lines is a simple form that is text. Arguments of type string are made printable.
func Lines(format string, args ...any) func(w *Printer) {
	args = slices.Clone(args)
	for i, arg := range args {
		if s, ok := arg.(string); ok {
			args[i] = Printable(s)
		}
	}
	return func(w *Printer) { fmt.Fprintf(w, format+"\n", args...) }
}
