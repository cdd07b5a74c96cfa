package cmdutil

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

const logChunk = 32 << 10

// writeChunks writes numbered chunks, twice as many as a Log holds, and returns them.
func writeChunks(t *testing.T, l *Log) (all []byte) {
	for n := range 2 * logBytesMax / logChunk {
		chunk := bytes.Repeat([]byte{byte(n)}, logChunk)
		written, err := l.Write(chunk)
		require.NoError(t, err)
		require.Equal(t, logChunk, written)
		all = append(all, chunk...)
		clear(chunk)
	}
	return all
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestLogLosesNothingToASlowReader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var got bytes.Buffer
		l := NewLog(writerFunc(func(p []byte) (int, error) {
			time.Sleep(900 * time.Millisecond)
			return got.Write(p)
		}))
		want := writeChunks(t, l)
		l.Wait(nil)
		l.Flush()
		require.True(t, bytes.Equal(want, got.Bytes()))
	})
}

func TestLogWaitsOnlyBrieflyForAStalledReader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		l := NewLog(w)
		begin := time.Now()
		want := writeChunks(t, l)
		l.Flush()
		require.Equal(t, logLag+stalledWrite, time.Since(begin))

		got := make([]byte, logBytesMax)
		_, err := io.ReadFull(r, got)
		require.NoError(t, err)
		require.True(t, bytes.Equal(want[:logBytesMax], got))
		l.Wait(nil)
		require.NoError(t, r.Close())
		writeChunks(t, l)
	})
}

func TestExitWaitsForTheStandardErrorOfCommandsUntilASignal(t *testing.T) {
	for signalAfter, want := range map[time.Duration]time.Duration{time.Hour: 2 * time.Minute, 90 * time.Second: 90 * time.Second} {
		bubble.Test(t, func(t *testing.T) {
			pausing := func(d time.Duration) io.Writer {
				return writerFunc(func(p []byte) (int, error) {
					time.Sleep(d)
					return len(p), nil
				})
			}
			interrupt := make(chan struct{})
			defer time.AfterFunc(signalAfter, func() { close(interrupt) }).Stop()
			a := &App{ErrOut: pausing(2 * time.Minute), Interrupt: interrupt}
			flush := a.OpenNotes()
			begin := time.Now()
			a.Notef("the last error")
			a.Relay()
			flush()
			require.Equal(t, want, time.Since(begin))
			a.notes.Wait(nil)
		})
	}
}
