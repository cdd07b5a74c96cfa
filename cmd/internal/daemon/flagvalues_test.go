package daemon

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server"
)

func TestEverySettingForBytesTakesASize(t *testing.T) {
	for _, f := range allFlags() {
		if f.value != "BYTES" && !strings.HasSuffix(f.name, "-bytes") {
			continue
		}
		variable := strings.ToUpper(strings.ReplaceAll(f.name, "-", "_"))
		for source, parse := range map[string]func(string) (Options, error){
			"flag":     func(v string) (Options, error) { return ParseFlags([]string{"--" + f.name, v}, nil) },
			"LATCHKEY": func(v string) (Options, error) { return ParseFlags(nil, []string{"LATCHKEY_" + variable + "=" + v}) },
			"ETCD":     func(v string) (Options, error) { return ParseFlags(nil, []string{"ETCD_" + variable + "=" + v}) },
			"file": func(v string) (Options, error) {
				return ParseFlags([]string{"--config-file", writeFile(t, f.name+": "+v)}, nil)
			},
		} {
			t.Run(f.name+"/"+source, func(t *testing.T) {
				for size, bytes := range map[string]string{"32Mi": "33554432", "1.5GiB": "1610612736", "2 MB": "2000000", "0Mi": "0", "010": "10"} {
					want, err := parse(bytes)
					require.NoError(t, err)
					got, err := parse(size)
					require.NoError(t, err)
					require.Equal(t, want.Config, got.Config, size)
				}
				for size, want := range map[string]string{"64M": `or "64MB"`, "64m": `or "64MB"`, "8388608Ti": "less than 2^63", "-1Gi": "must be"} {
					_, err := parse(size)
					require.ErrorContains(t, err, want, size)
				}
			})
		}
	}
}

func TestRequestLimitTakesEtcdsLargestNumber(t *testing.T) {
	o, err := ParseFlags([]string{"--max-request-bytes=18446744073709551615"}, nil)
	require.NoError(t, err)
	require.Equal(t, server.RequestBytesLimit, o.Config.MaxRequestBytes)
}
