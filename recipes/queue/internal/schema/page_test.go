package schema

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPageLeavesOutWhatDoesNotFit(t *testing.T) {
	const small, half, large = 10, PageBytesMax / 2, PageBytesMax
	for name, c := range map[string]struct {
		payload, result, headers int
		want                     []bool // whether the three are kept
	}{
		"all fit":            {payload: PageBytesMax - 200, result: small, headers: 1, want: []bool{true, true, true}},
		"payload and result": {payload: half, result: half, headers: 1, want: []bool{false, true, true}},
		"large result":       {payload: small, result: large, headers: 1, want: []bool{false, false, true}},
		"many short headers": {payload: small, result: small, headers: 1500, want: []bool{false, false, false}},
	} {
		it := &Item{Job: "job", Payload: make([]byte, c.payload), Header: make(map[string]string)}
		for i := range c.headers {
			it.Header[fmt.Sprint(i)] = ""
		}
		page := Finished{Item: it, State: Succeeded, Result: make([]byte, c.result)}.Encode()
		require.LessOrEqual(t, len(page), PageBytesMax, name)
		got := DecodePage(page)[0]
		require.Equal(t, c.want, []bool{len(got.Item.Payload) > 0, len(got.Result) > 0, len(got.Item.Header) > 0}, name)
		require.Len(t, it.Payload, c.payload, "the job is not changed")
	}
}

func TestPageHasTheStartOfALongError(t *testing.T) {
	it := &Item{Job: "job", Payload: []byte("payload"), LastError: strings.Repeat("e", 2*PageBytesMax)}
	got := DecodePage(Finished{Item: it, State: Succeeded}.Encode())[0]
	require.Equal(t, it.LastError[:ErrorMax], got.Item.LastError)
	require.Equal(t, it.Payload, got.Item.Payload)
}

func TestPageIsDecodedUpToItsDamage(t *testing.T) {
	first := Finished{Item: &Item{Job: "a", Payload: []byte("1")}, State: Succeeded, Started: 1, Ended: 2, Worker: "host:1", Result: []byte("3")}
	second := Finished{Item: &Item{Job: "b", Payload: []byte("2")}, State: Canceled, Ended: 4, Result: []byte{}}
	page := slices.Concat(first.Encode(), second.Encode())
	require.Equal(t, []Finished{first, second}, DecodePage(page))
	for end := len(first.Encode()); end < len(page); end++ {
		require.Equal(t, []Finished{first}, DecodePage(page[:end]), end)
	}
}

func TestDropOptionalLeavesSharedOperationsAlone(t *testing.T) {
	optional := Op{Kind: OpPut, Key: "page", Optional: true}
	shared := []Op{optional, Nest(Txn{Then: []Op{optional}}), Nest(Txn{Then: []Op{optional, Delete("item")}})}
	txn := Txn{Then: shared}
	require.True(t, txn.DropOptional())
	require.Equal(t, []Op{Nest(Txn{Then: []Op{Delete("item")}})}, txn.Then)
	require.False(t, txn.DropOptional())
	require.Len(t, shared[2].Txn.Then, 2)
}

func TestPageKeepsTheTenantOfTheLargestJob(t *testing.T) {
	name, large := strings.Repeat("t", 256), strings.Repeat("x", 2*PageBytesMax)
	it := &Item{
		Job: strings.Repeat("j", 80), Tenant: name, KeyText: KeyText(large), LastError: large,
		Header: map[string]string{"h": large}, Payload: []byte(large),
	}
	page := Finished{Item: it, State: Succeeded, Worker: strings.Repeat("w", 270), Result: []byte(large)}.Encode()
	require.LessOrEqual(t, len(page), PageBytesMax)
	require.Equal(t, name, DecodePage(page)[0].Item.Tenant)
}
