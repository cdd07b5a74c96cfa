package cmdutil

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"

	"golang.org/x/text/encoding/unicode"
)

const byteOrderMark = "\ufeff"

// StdinArg stands for the standard input where a value is expected.
const StdinArg = "-"

var errStdinTaken = UsageErrorf("standard input can be read only once: give - for one value at most")

// Stdin returns the standard input as a reader that fails once ctx ends, even during a read. The reader of a second
// call fails at once, because the first may have taken its input.
func (a *App) Stdin(ctx context.Context) io.Reader {
	if a.inTaken {
		var fail context.CancelCauseFunc
		ctx, fail = context.WithCancelCause(ctx)
		fail(errStdinTaken)
	}
	a.inTaken = true
	return &cancelReader{ctx: ctx, from: a.In}
}

// cancelReader reads in a goroutine, because a read of a pipe or terminal cannot be cancelled portably. After ctx has
// ended, at most one such goroutine remains, until its read returns or the process exits.
type cancelReader struct {
	ctx  context.Context
	from io.Reader
}

func (r *cancelReader) Read(p []byte) (int, error) {
	private := make([]byte, min(len(p), 64<<10)) // an abandoned read must not write to p
	n, err := Await(r.ctx, func() (int, error) { return r.from.Read(private) })
	return copy(p, private[:n]), err
}

// Await returns the result of f, or the cause of ctx if that ends first. In that case f keeps running, so it must be
// safe to exit the process in the middle of it.
func Await[T any](ctx context.Context, f func() (T, error)) (T, error) {
	var value, zero T
	if ctx.Err() != nil {
		return zero, context.Cause(ctx)
	}
	done := make(chan error, 1)
	go func() {
		var err error
		value, err = f()
		done <- err
	}()
	select {
	case err := <-done:
		return value, err
	case <-ctx.Done():
		return zero, context.Cause(ctx)
	}
}

// ValueBytesMax limits a value or line on the standard input. It is more than any server accepts.
const ValueBytesMax = 64 << 20

// Value returns an argument or, for "-", the standard input byte for byte.
func (a *App) Value(ctx context.Context, arg string) ([]byte, error) {
	if arg != StdinArg {
		return []byte(arg), nil
	}
	value, err := io.ReadAll(io.LimitReader(a.Stdin(ctx), ValueBytesMax+1))
	if err != nil {
		return nil, fmt.Errorf("read standard input: %w", err)
	}
	if len(value) > ValueBytesMax {
		return nil, fmt.Errorf("read standard input: more than %d bytes", ValueBytesMax)
	}
	return value, nil
}

// Payload is Value for a job or a message. An empty or blank standard input gets a warning, because that is what cron
// gives to a command whose argument was an unset variable, and what echo makes of one.
func (a *App) Payload(ctx context.Context, arg, noun string) ([]byte, error) {
	value, err := a.Value(ctx, arg)
	if err == nil && arg == StdinArg && len(bytes.TrimSpace(value)) == 0 {
		a.Notef("standard input is empty or blank, and so is the %s; give it as the argument if that is intended", noun)
	}
	return value, err
}

// TextValue is Value for text such as a number or JSON. It decodes the standard input as ReadLines does, and drops the
// white space around it. An argument loses only its byte order mark, as from "$(cat FILE)".
func (a *App) TextValue(ctx context.Context, arg string) (string, error) {
	value, err := a.Value(ctx, arg)
	if err != nil || arg != StdinArg {
		return strings.TrimPrefix(arg, byteOrderMark), err
	}
	var text []byte
	for line, err := range ReadLines(bytes.NewReader(value), ValueBytesMax) {
		if err != nil {
			return "", fmt.Errorf("read standard input: %w", err)
		}
		text = append(append(text, line.Text...), '\n')
	}
	if text = bytes.TrimSpace(text); len(text) == 0 {
		return "", UsageErrorf("standard input is empty")
	}
	return string(text), nil
}

// InputLine is a line of text input, without its line ending.
type InputLine struct {
	Number int // from 1
	Text   []byte
}

// Blank reports whether the line has nothing but white space.
func (l InputLine) Blank() bool { return len(bytes.TrimSpace(l.Text)) == 0 }

// Wrap adds the line number to an error that is not nil.
func (l InputLine) Wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("line %d: %w", l.Number, err)
}

// ReadLines yields each line of r as soon as it is complete. Lines end in LF or CRLF, or in CR if the input has no LF
// at all. Byte order marks are dropped, and UTF-16 that has one is converted to UTF-8. Other bytes are not changed.
func ReadLines(r io.Reader, bytesMax int) iter.Seq2[InputLine, error] {
	return func(yield func(InputLine, error) bool) {
		in := bufio.NewReader(r)
		if isUTF16(in) {
			in = bufio.NewReader(unicode.UTF16(unicode.LittleEndian, unicode.ExpectBOM).NewDecoder().Reader(in))
		}
		var line InputLine
		for atEnd := false; !atEnd; {
			text, err := readLine(in, bytesMax)
			if atEnd = errors.Is(err, io.EOF); err != nil && !atEnd {
				line.Number++
				yield(line, line.Wrap(err))
				return
			}
			text = bytes.TrimPrefix(text, []byte(byteOrderMark))
			if len(text) == 0 {
				return
			}
			parts := [][]byte{bytes.TrimRight(text, "\r\n")}
			if atEnd && line.Number == 0 {
				parts = bytes.Split(parts[0], []byte("\r"))
			}
			for _, line.Text = range parts {
				if line.Number++; !yield(line, nil) {
					return
				}
			}
		}
	}
}

// isUTF16 looks for the byte order mark of UTF-16. It waits for a second byte only if the first one could begin it.
// A read error is left to the next read.
func isUTF16(in *bufio.Reader) bool {
	if first, _ := in.Peek(1); len(first) == 0 || first[0] < 0xfe {
		return false
	}
	mark, _ := in.Peek(2)
	return string(mark) == "\xff\xfe" || string(mark) == "\xfe\xff"
}

// readLine returns the next line with its ending, in memory of its own.
func readLine(in *bufio.Reader, bytesMax int) (line []byte, err error) {
	for {
		part, err := in.ReadSlice('\n')
		if line = append(line, part...); len(line) > bytesMax+len(byteOrderMark+"\r\n") {
			return nil, fmt.Errorf("longer than the limit of %d bytes", bytesMax)
		}
		if !errors.Is(err, bufio.ErrBufferFull) {
			return line, err
		}
	}
}

// EachRecord calls f for each line of the standard input that is not blank. Errors name the line. It warns if there is
// no such line.
func (a *App) EachRecord(ctx context.Context, bytesMax int, f func(InputLine) error) error {
	empty := true
	for line, err := range ReadLines(a.Stdin(ctx), bytesMax) {
		if err == nil && !line.Blank() {
			empty = false
			err = line.Wrap(f(line))
		}
		if err != nil {
			return err
		}
	}
	if empty {
		a.Notef("standard input is empty or blank; nothing was sent")
	}
	return nil
}
