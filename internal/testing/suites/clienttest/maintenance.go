package clienttest

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

// Every member has the same hash at the same revision.
func testHash(t *testing.T, h *harness) {
	rev := h.Put("k", "1")
	h.Put("k", "2")
	hashes := map[uint32]bool{}
	for _, e := range h.Endpoints {
		for {
			got, err := h.Client.HashKV(h.Ctx, e, rev)
			if errors.Is(err, client.ErrFutureRevision) {
				require.True(t, backoff.Sleep(h.Ctx, time.Millisecond), "member %s stays behind", e)
				continue
			}
			require.NoError(t, err)
			require.Equal(t, e, got.Endpoint)
			require.Equal(t, rev, got.Revision)
			require.NotZero(t, got.MemberID)
			hashes[got.Hash] = true
			break
		}
		require.NoError(t, h.Client.Defragment(h.Ctx, e))
	}
	require.Len(t, hashes, 1)
	_, err := h.Client.HashKV(h.Ctx, h.Endpoints[0], rev+1000)
	require.ErrorIs(t, err, client.ErrFutureRevision)
	require.ErrorIs(t, h.Client.Defragment(h.Ctx, "127.0.0.1:1"), client.ErrInvalid)
}

// A snapshot is whole, and ends with its checksum; an error of the writer is the caller's own.
func testSnapshot(t *testing.T, h *harness) {
	h.Put("k", "what was written last")
	var b bytes.Buffer
	n, err := h.Client.Snapshot(h.Ctx, &b)
	require.NoError(t, err)
	require.EqualValues(t, b.Len(), n)
	body, sum := b.Bytes()[:b.Len()-sha256.Size], b.Bytes()[b.Len()-sha256.Size:]
	want := sha256.Sum256(body)
	require.Equal(t, want[:], sum)
	require.Zero(t, len(body)%512)
	_, err = h.Client.Snapshot(h.Ctx, failing{})
	require.Equal(t, errFull, err)
}

var errFull = errors.New("no space left")

type failing struct{}

func (failing) Write([]byte) (int, error) { return 0, errFull }

func testAlarms(t *testing.T, h *harness) {
	alarms, err := h.Client.Alarms(h.Ctx)
	require.NoError(t, err)
	require.Empty(t, alarms)
	require.NoError(t, h.Client.Disarm(h.Ctx, client.Alarm{Member: 1, Type: client.AlarmNoSpace}), "none is on")
	require.Equal(t, "CORRUPT", client.AlarmCorrupt.String())
}
