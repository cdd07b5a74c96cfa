package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Stored journals have these bytes. A note is an entry that names no item.
func TestJournalFormat(t *testing.T) {
	e := Entry{Key: "k", Create: 7, Failures: 1, Crashes: 2, Parked: true, Group: "g", Done: Parts(0).With(0).With(9)}
	const plain = "\x01" + "\x01k\x07\x01\x05\x01g\x02\x01\x02"
	require.Equal(t, plain, string(EncodeJournal([]Entry{e})))

	e.Note = Note{NotBefore: 100, Started: true, LastError: "e", Tried: "abcd"}
	value := EncodeJournal([]Entry{e})
	require.Equal(t, plain+"\x02k#\x01\x00\x01\x00"+"\x09\x64\x01\x01e\x04abcd", string(value))
	got, err := DecodeJournal(value)
	require.NoError(t, err)
	require.Equal(t, []Entry{e}, got)

	for n := range len(value) {
		if _, err := DecodeJournal(value[:n]); n != 1 && n != len(plain) {
			require.ErrorIs(t, err, ErrDamaged, "%d bytes", n)
		}
	}
}

func TestOfferAndTokenFormats(t *testing.T) {
	o := Offer{Lane: 1, Since: 100, Jobs: 3, Suspect: true, Tried: "abcd"}
	require.Equal(t, "\x01\x01\x64\x07\x04abcd", string(o.Encode()))
	got, ok := DecodeOffer(o.Encode())
	require.True(t, ok)
	require.Equal(t, o, got)

	token := Token{Worker: "w", Offered: true}
	require.Equal(t, "w!", string(token.Encode()))
	require.Equal(t, token, ParseToken(KV{Value: token.Encode()}))
}

func TestKeysAreParsed(t *testing.T) {
	record := Bound(5) + "-00000001-00000002"
	due := DueKey(0xabc, 1234, record)
	require.Equal(t, []int{0xabc, 0xabc, -1}, []int{ShardOf(due), ShardOf(TokenKey(0xabc)), ShardOf("i/0")})
	require.Equal(t, []int64{1234, 0, 5}, []int64{DueTime(due), DueTime(ItemKey(1, 0, record)), SeedOf(due)})

	job := JobID(3, 1, record)
	chunk, part, ok := ParsePartID(PartID(job, 63))
	require.Equal(t, []any{job, 63, true}, []any{chunk, part, ok})
	_, _, ok = ParsePartID(job)
	require.False(t, ok)
	require.Equal(t, job, AcquittedJob(AcquitKey(job, "w")))
}

// The history is in the item's tag 20, and follows the four fields of a note.
func TestHistoryFormat(t *testing.T) {
	a := Attempt{Started: 100, Took: 2, Worker: "w", Error: "e"}
	h := History("").With(a).With(a)
	require.Equal(t, History("\x64\x02\x01w\x01e"+"\x64\x02\x01w\x00"), h)
	require.Equal(t, []Attempt{a, a}, h.Attempts())
	require.Equal(t, []Attempt{a}, h[:len(h)-1].Attempts())
	require.Equal(t, "\x01\x14\x0b"+string(h)+"\x0f\x00", string((&Item{History: h}).Encode()))
	require.Equal(t, (Note{}).encode()+"\x0b"+string(h), (Note{History: h}).encode())
}
