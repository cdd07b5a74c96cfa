package userjson

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func TestMarkedJSONReadsLikeCleanJSON(t *testing.T) {
	for _, data := range []string{`"é"`, "\ufeff\"é\"\r\n", "\xff\xfe\"\x00\xe9\x00\"\x00", "\xfe\xff\x00\"\x00\xe9\x00\""} {
		var text string
		require.NoError(t, Unmarshal([]byte(data), &text), "%q", data)
		require.Equal(t, "é", text)
		encoded, err := Marshal(json.RawMessage(data))
		require.NoError(t, err)
		require.Equal(t, `"é"`, string(encoded))
	}
}

func TestTextIsNeverGarbled(t *testing.T) {
	for data, cause := range map[string]string{
		"\"Jos\xe9\"": "UTF-8", "\ufeff{\"\xe9\":1}": "UTF-8", "\"\x00a\x00\"\x00": "UTF-8", `"Jos\udce9"`: "surrogate",
	} {
		require.ErrorContains(t, Unmarshal([]byte(data), new(any)), cause, "%q", data)
	}
	raw := json.RawMessage("\"Jos\xe9\"")
	for _, v := range []any{"Jos\xe9", map[string]int{"\xe9": 1}, raw, []any{raw}} {
		_, err := Marshal(v)
		require.ErrorContains(t, err, "UTF-8", "%q", v)
	}
}

func TestRawMessageReadsWhatItHasWritten(t *testing.T) {
	written, err := Marshal(json.RawMessage(`"cut \ud83d"`))
	require.NoError(t, err)
	var read json.RawMessage
	require.NoError(t, Unmarshal(written, &read))
	require.Equal(t, `"cut \ud83d"`, string(read))
	require.ErrorContains(t, Unmarshal([]byte("\"Jos\xe9\""), &read), "UTF-8")
}

func TestValidValuesAreThoseOfEncodingJSON(t *testing.T) {
	type value struct {
		Name  string
		Count int `json:",omitempty"`
		List  []int
		Wait  time.Duration
		Map   map[string]int
	}
	for _, v := range []any{
		value{Name: "<\ufffd\ufeff>", Map: map[string]int{"b": 1, "a": 2, "c": 3}},
		json.RawMessage(nil), json.RawMessage(` "\ud800<" `),
	} {
		want, err := json.Marshal(v)
		require.NoError(t, err)
		got, err := Marshal(v)
		require.NoError(t, err)
		require.Equal(t, string(want), string(got))
	}

	var v value
	require.NoError(t, Unmarshal([]byte(`{"name":"a","name":"b\ufffd","wait":1}`), &v))
	require.Equal(t, value{Name: "b\ufffd", Wait: 1}, v)
	require.ErrorAs(t, Unmarshal([]byte(`{"name":1}`), &v), new(*json.UnmarshalTypeError))
	require.ErrorAs(t, Unmarshal([]byte(`{`), &v), new(*json.SyntaxError))
}

func TestCleanJSONAllocatesNoMore(t *testing.T) {
	data, v := []byte(`{"To":"José"}`), new(struct{ To string })
	allocations := func(marshal func(any) ([]byte, error), unmarshal func([]byte, any) error) float64 {
		return testing.AllocsPerRun(100, func() {
			_ = unmarshal(data, v)
			_, _ = marshal(v)
		})
	}
	if !testrun.Race { // the race detector empties pools at random
		require.LessOrEqual(t, allocations(Marshal, Unmarshal), allocations(json.Marshal, json.Unmarshal))
	}
}
