package peer

import (
	"errors"

	"google.golang.org/protobuf/encoding/protowire"
)

// The methods of Call. Arguments and results are varints unless noted. Method 0 is the transport's own.
const (
	CallRenew       byte = 1  // lease ids -> TTLs in nanoseconds, 0 for a lease that is gone
	CallRemaining   byte = 2  // lease id -> remaining nanoseconds plus one, 0 for an unknown lease
	CallPromote     byte = 3  // member id -> an error code of one byte, then a MemberListResponse
	CallFingerprint byte = 16 // index of the entry that asked for it -> the fingerprint's bytes, if it is remembered
	CallHashKV      byte = 17 // revision -> compact revision plus one, hash
	CallPing        byte = 18 // the caller's applied index -> the highest that it has ever sent
)

// ParseVarints decodes the body of a call or of its response, which must not have more than most numbers.
func ParseVarints(b []byte, most int) ([]uint64, error) {
	var out []uint64
	for len(b) > 0 {
		v, n := protowire.ConsumeVarint(b)
		if n < 0 || len(out) == most {
			return nil, errors.New("malformed call")
		}
		out = append(out, v)
		b = b[n:]
	}
	return out, nil
}
