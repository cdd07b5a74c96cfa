package listener

import (
	"bytes"
	"io"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/http2"
)

// A proxy's call that crosses the first GOAWAY is served, as on a connection that grpc-go reads.
func TestShutdownGivesAProxyNotice(t *testing.T) {
	eachModeInBubble(t, Bounds{}, func(t *testing.T, r *rig) {
		r.OpenGRPC()
		c := r.rawClient(noPush)
		c.request(true)
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			r.Shutdown(t.Context())
		}()
		nextGoAway := func() (lastStream uint32) {
			require.NoError(t, c.until(func(f http2.Frame) bool {
				goAway, ok := f.(*http2.GoAwayFrame)
				if ok {
					lastStream = goAway.LastStreamID
				}
				return ok
			}))
			return lastStream
		}
		require.EqualValues(t, math.MaxInt32, nextGoAway())
		time.Sleep(noticeTime / 2)
		require.Equal(t, "0", c.request(true)[1]["grpc-status"])
		require.Equal(t, c.next-2, nextGoAway())
		<-stopped
	})
}

func TestNoticeIsSentBetweenFramesAndBeforeTheFinalGoAway(t *testing.T) {
	var frames bytes.Buffer
	f := http2.NewFramer(&frames, nil)
	require.NoError(t, f.WriteSettings())
	require.NoError(t, f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("ab")}))
	require.NoError(t, f.WriteContinuation(1, true, []byte("cd")))
	require.NoError(t, f.WriteData(1, true, make([]byte, 20)))
	final := frames.Len()
	require.NoError(t, f.WriteGoAway(1, http2.ErrCodeNo, nil))
	for at := range frames.Len() {
		var out bytes.Buffer
		s := &noticeStream{ReadWriter: &out}
		_, err := s.Write(frames.Bytes()[:at])
		require.NoError(t, err)
		require.NoError(t, s.notify())
		for part := range slices.Chunk(frames.Bytes()[at:], 1) {
			_, err = s.Write(part)
			require.NoError(t, err)
		}

		var lastStreams []uint32
		reader := http2.NewFramer(nil, &out) // it checks the order of frames
		frame, err := reader.ReadFrame()
		require.IsType(t, &http2.SettingsFrame{}, frame, at)
		for ; err == nil; frame, err = reader.ReadFrame() {
			if goAway, ok := frame.(*http2.GoAwayFrame); ok {
				lastStreams = append(lastStreams, goAway.LastStreamID)
			}
		}
		require.ErrorIs(t, err, io.EOF, at)
		if at <= final {
			require.Equal(t, []uint32{math.MaxInt32, 1}, lastStreams, at)
		} else {
			require.Equal(t, []uint32{1}, lastStreams, at)
		}
	}
}
