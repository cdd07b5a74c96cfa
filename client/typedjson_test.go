package client

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

// putBack stores a value, passes it from GetTx to PutTx, and returns what is then stored, and the warnings. A value that
// cannot be decoded is replaced.
func putBack[T any](t *testing.T, stored string) (value, log string) {
	t.Helper()
	log = warningsOf(t, func(ctx context.Context, c *Client) error {
		if _, err := c.Put(ctx, "docs/k", []byte(stored)); err != nil {
			return err
		}
		docs := NewTyped[T](c, "docs/")
		err := c.Update(ctx, func(tx *Tx) error {
			v, _ := docs.GetTx(tx, "k")
			return docs.PutTx(tx, "k", v)
		})
		if err != nil {
			return err
		}
		kv, err := c.GetOne(ctx, "docs/k")
		value = string(kv.Value)
		return err
	})
	return value, log
}

func TestPutTxLogsADroppedField(t *testing.T) {
	type user struct{ Name string }
	_, log := putBack[user](t, `{"Name":"a","Mail":"b"}`)
	require.Contains(t, log, "dropped a stored field")
	require.Contains(t, log, "prefix=docs/ key=k")

	for _, stored := range []string{`{"Name":"a"}`, `{"Name":1}`, "not JSON"} {
		_, log = putBack[user](t, stored)
		require.Empty(t, log, stored)
	}
}

func TestPutTxLogsARoundedNumber(t *testing.T) {
	const stored = `{"id":9007199254740993}`
	value, log := putBack[map[string]any](t, stored)
	require.Equal(t, `{"id":9007199254740992}`, value, "PutTx stores what it is given")
	require.Contains(t, log, "rounded a long stored number")

	value, log = putBack[map[string]int64](t, stored)
	require.Equal(t, stored, value)
	require.Empty(t, log)
}

func TestMarkedValueLosesNothingInSilence(t *testing.T) {
	value, log := putBack[struct{ ID any }](t, "\ufeff"+`{"ID":9007199254740993,"Mail":"b"}`)
	require.Contains(t, value, "900719925474099")
	require.Contains(t, log, `unknown field \"Mail\"`)
	require.Contains(t, log, "rounded a long stored number")

	_, log = putBack[struct{ ID int }](t, "\ufeff"+`{"ID":1}`)
	require.Empty(t, log)
}

func TestJSONCodecRefusesInvalidText(t *testing.T) {
	_, err := JSON[string]().Decode([]byte("\"Jos\xe9\""))
	require.ErrorContains(t, err, "UTF-8")
	_, err = JSON[string]().Encode("Jos\xe9")
	require.ErrorContains(t, err, "UTF-8")
}

func TestPutTxDoesNotLogFloatsOfOtherLanguages(t *testing.T) {
	_, log := putBack[[]float64](t, `[3.3333333333333335e-05,1798431830123456.0,0.10000000000000001]`)
	require.Empty(t, log)
}

func TestPutTxDoesNotLogAFloatBesideALongInteger(t *testing.T) {
	type sample struct {
		Nanos int64
		Value float64
	}
	_, log := putBack[sample](t, `{"Nanos":1798431830123456789,"Value":3.3333333333333335e-05}`)
	require.Empty(t, log)
}

func TestLongNumberIsFoundInAFieldOfAnotherCase(t *testing.T) {
	type document struct{ Meta map[string]any }
	const stored = `{"meta":{"id":9007199254740993}}`
	written, log := putBack[document](t, stored)
	require.Contains(t, log, "rounded a long stored number")
	kept := keepLongNumbers[document]([]byte(stored), []byte(written), longNumber)
	require.Equal(t, `{"Meta":{"id":9007199254740993}}`, string(kept))
}

func TestLongNumberStaysOutOfAFieldThatDiffersInCase(t *testing.T) {
	type span struct {
		Start int64 `json:"t"`
		End   int64 `json:"T"`
	}
	const stored = `{"t":1798431830123456789}`
	written, log := putBack[span](t, stored)
	require.Empty(t, log)
	require.Equal(t, written, string(keepLongNumbers[span]([]byte(stored), []byte(written), longNumber)))
}
