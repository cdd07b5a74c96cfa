package node

import (
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// putsOf returns an entry for each text, with a put of each of its letters.
func putsOf(t *testing.T, texts []string) *replica.Apply {
	w := &replica.Apply{Entries: make([]replica.Entry, len(texts))}
	for i, text := range texts {
		for _, key := range []byte(text) {
			data, err := state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte{key}}}.Encode()
			require.NoError(t, err)
			w.Entries[i].Commands = append(w.Entries[i].Commands, data)
		}
	}
	return w
}

func TestDecoderKeepsEntriesAndBatchesApart(t *testing.T) {
	var d decoder
	for _, want := range [][]string{{"a", "", "bcd"}, {"e"}, {"fg", "hijklmnop", "q"}} {
		entries, err := d.decode(putsOf(t, want))
		require.NoError(t, err)
		got := make([]string, len(entries))
		for i, commands := range entries {
			for _, c := range commands {
				got[i] += string(c.Request.(*pb.PutRequest).GetKey())
			}
		}
		require.Equal(t, want, got)
		d.reset()
		require.Zero(t, d.commands[:1][0], "a request stays in memory")
	}
}
