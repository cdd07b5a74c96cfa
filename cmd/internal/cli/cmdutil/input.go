package cmdutil

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"

	"github.com/latchkey-go/latchkey/internal/charset"
)

// StdinArg stands for the standard input where a value is expected.
const StdinArg = "-"

// StdinName is what errors call the standard input.
const StdinName = "standard input"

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

// TextValue is Value for text such as a number or JSON, without the white space around it. name is what an error calls
// the argument.
func (a *App) TextValue(ctx context.Context, name, arg string) (string, error) {
	if arg != StdinArg {
		return charset.TrimSpace(arg), CheckText(name, arg)
	}
	value, err := a.Value(ctx, arg)
	if err != nil {
		return "", err
	}
	decoded, err := charset.Decode(value)
	if err != nil {
		return "", UsageErrorf("%s: %w", StdinName, err)
	}
	text := charset.TrimSpace(string(decoded))
	if text == "" {
		return "", UsageErrorf("standard input is empty")
	}
	return text, nil
}

// CheckText refuses an argument or variable that is not valid text. The error has its name, and not its value.
func CheckText(name, value string) error {
	if err := charset.Check([]byte(value)); err != nil {
		return UsageErrorf("%s: %w", name, err)
	}
	return nil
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

// ReadLines yields each line of the text in r as soon as it is complete. Lines end in LF or CRLF, or in CR if the input
// has no LF at all. An error, such as for a line that is not valid text, is the last item. It calls the input name.
func ReadLines(name string, r io.Reader, bytesMax int) iter.Seq2[InputLine, error] {
	return func(yield func(InputLine, error) bool) {
		in := bufio.NewReader(charset.NewReader(r))
		var line InputLine
		fail := func(err error) { yield(line, fmt.Errorf("%s: %w", name, line.Wrap(err))) }
		for atEnd := false; !atEnd; {
			text, err := readLine(in, bytesMax)
			atEnd = errors.Is(err, io.EOF)
			if err != nil && !atEnd {
				line.Number++
				fail(err)
				return
			}
			text = bytes.TrimPrefix(text, []byte(charset.Mark)) // of a joined file
			if len(text) == 0 {
				return
			}
			parts := [][]byte{bytes.TrimRight(text, "\r\n")}
			if atEnd && line.Number == 0 {
				parts = bytes.Split(parts[0], []byte("\r"))
			}
			for _, line.Text = range parts {
				line.Number++
				if err := charset.Check(line.Text); err != nil {
					fail(err)
					return
				}
				if !yield(line, nil) {
					return
				}
			}
		}
	}
}

// readLine returns the next line with its ending, in memory of its own.
func readLine(in *bufio.Reader, bytesMax int) (line []byte, err error) {
	for {
		part, err := in.ReadSlice('\n')
		line = append(line, part...)
		if len(line) > bytesMax+len(charset.Mark+"\r\n") {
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
	for line, err := range ReadLines(StdinName, a.Stdin(ctx), bytesMax) {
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
