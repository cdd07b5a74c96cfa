package agent

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRefusedNameHasAdviceForAnyLanguage(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		s := c.sidecar(Config{})
		const name = "a//b"
		for _, request := range []string{
			"POST lock/%s", "POST campaign/%s", "GET leader/%s", "POST enqueue/%s", "POST take/%s", "POST publish/%s?max-age=1h",
			"GET subscribe/%s?max-age=1h", "POST consume/%s?group=g&max-age=1h", "POST consume/t?group=%s&max-age=1h",
		} {
			detail := s.refused(errInvalid, fmt.Sprintf(request, name), "").Detail
			require.Contains(t, detail, "use its SHA-256 in hexadecimal, or names.Join in Go", request)
		}

		hash := fmt.Sprintf("%x", sha256.Sum256([]byte(name)))
		s.do(201, "POST enqueue/"+hash, "")
		s.do(201, "POST publish/"+hash+"?max-age=1h", "")
		for _, request := range []string{"POST lock/" + hash, "POST consume/" + hash + "?group=" + hash} {
			holder := s.do(200, request, "")
			s.do(204, "POST release/"+holder.next().Receipt, "")
			holder.last()
		}
	})
}
