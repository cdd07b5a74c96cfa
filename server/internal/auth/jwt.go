package auth

import (
	"cmp"
	"crypto"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/latchkey-go/latchkey/internal/pemfile"
	"github.com/latchkey-go/latchkey/internal/tlsfiles"
)

// signer makes and checks JSON web tokens, with one algorithm and one key.
type signer struct {
	method jwt.SigningMethod
	sealed any // the key to sign with; nil if there is none
	open   any // the key to check with
	ttl    time.Duration
	now    func() time.Time
	parser *jwt.Parser

	cluster     string        // its id, in hex
	incarnation func() uint64 // see Config
}

// identity returns the cluster's identity in hex, or "" if that is unknown.
func (s *signer) identity() string {
	if s.incarnation == nil || s.incarnation() == 0 {
		return ""
	}
	return strconv.FormatUint(s.incarnation(), 16)
}

// claims is what a token says. All of it is required but Cluster and Identity, which etcd's tokens lack.
type claims struct {
	Username string  `json:"username"`
	Revision float64 `json:"revision"`
	// These keep a token out of a restored or forced cluster, where its revision will come to mean other users and passwords.
	Cluster  string `json:"latchkey_cluster"`
	Identity string `json:"latchkey_identity"`
	jwt.RegisteredClaims
}

// newSigner reads etcd's options: sign-method, pub-key, priv-key, ttl.
func newSigner(options string, now func() time.Time, log *slog.Logger) (*signer, error) {
	s := &signer{ttl: TokenTTLDefault, now: now}
	values := make(map[string]string)
	for option := range strings.SplitSeq(options, ",") {
		name, value, ok := strings.Cut(option, "=")
		if _, twice := values[name]; !ok || twice || strings.Contains(value, "=") {
			return nil, fmt.Errorf("auth-token: jwt option %q is not name=value, or is repeated", name)
		}
		values[name] = value
		if !slices.Contains([]string{"sign-method", "pub-key", "priv-key", "ttl"}, name) && log != nil {
			log.Warn("unknown jwt option", "option", name)
		}
	}
	if ttl := values["ttl"]; ttl != "" {
		var err error
		if s.ttl, err = time.ParseDuration(ttl); err != nil || s.ttl <= 0 {
			return nil, fmt.Errorf("auth-token: jwt option ttl %q is not a duration such as 5m", ttl)
		}
	}
	s.method = jwt.GetSigningMethod(values["sign-method"])
	if s.method == nil || s.method.Alg() == jwt.SigningMethodNone.Alg() {
		return nil, fmt.Errorf("auth-token: jwt option sign-method %q is not supported: use an RS, PS, ES or HS method such as RS256, or EdDSA",
			values["sign-method"])
	}
	if err := s.readKeys(values["priv-key"], values["pub-key"], cmp.Or(log, slog.New(slog.DiscardHandler))); err != nil {
		return nil, fmt.Errorf("auth-token: %s: %w", s.method.Alg(), err)
	}
	return s, nil
}

// errNoKey: the method can not work without.
var errNoKey = errors.New("no key file: set priv-key, or pub-key to only verify tokens")

// keyFile is the file of priv-key or pub-key. It has no content if the option is not set.
type keyFile struct {
	name    string
	content []byte
}

func readKeyFile(name string) (keyFile, error) {
	if name == "" {
		return keyFile{}, nil
	}
	content, err := os.ReadFile(name)
	return keyFile{name: name, content: content}, err
}

// parseKey returns the key in a PEM file, and warns about the file's problems.
func parseKey[K any](f keyFile, kind pemfile.KeyKind, parse func([]byte) (K, error), log *slog.Logger) (K, error) {
	blocks, err := pemfile.Parse(f.content)
	if err != nil {
		var none K
		return none, fmt.Errorf("%s: %w", f.name, err)
	}
	key, problems, err := pemfile.Key(blocks, kind, parse)
	if err != nil {
		return key, fmt.Errorf("%s: %w", f.name, err)
	}
	tlsfiles.Warn(log, f.name, blocks, problems)
	return key, nil
}

func (s *signer) readKeys(private, public string, log *slog.Logger) error {
	sealed, err := readKeyFile(private)
	if err != nil {
		return err
	}
	open, err := readKeyFile(public)
	if err != nil {
		return err
	}
	switch s.method.(type) {
	case *jwt.SigningMethodHMAC: // the secret is the whole file, even if that looks like PEM
		if len(sealed.content) == 0 {
			return errNoKey
		}
		s.sealed, s.open = sealed.content, sealed.content
	case *jwt.SigningMethodRSA, *jwt.SigningMethodRSAPSS:
		err = takeKeys(s, sealed, open, jwt.ParseRSAPrivateKeyFromPEM, jwt.ParseRSAPublicKeyFromPEM, log)
	case *jwt.SigningMethodECDSA:
		err = takeKeys(s, sealed, open, jwt.ParseECPrivateKeyFromPEM, jwt.ParseECPublicKeyFromPEM, log)
	case *jwt.SigningMethodEd25519:
		err = takeKeys(s, sealed, open, jwt.ParseEdPrivateKeyFromPEM, jwt.ParseEdPublicKeyFromPEM, log)
	default:
		err = errors.New("sign-method is not supported")
	}
	if err != nil {
		return err
	}
	s.parser = jwt.NewParser(jwt.WithValidMethods([]string{s.method.Alg()}), jwt.WithExpirationRequired(), jwt.WithTimeFunc(s.now))
	// A key of another kind or curve than the method's shows now, and not with the first user.
	if s.sealed != nil {
		_, err = s.sign(Identity{User: "root"})
	}
	return err
}

// takeKeys parses the keys that were given, which must belong together.
func takeKeys[S, P any](s *signer, sealed, open keyFile, private func([]byte) (S, error), public func([]byte) (P, error), log *slog.Logger) error {
	if len(sealed.content) == 0 && len(open.content) == 0 {
		return errNoKey
	}
	if len(sealed.content) > 0 {
		key, err := parseKey(sealed, pemfile.PrivateKey, private, log)
		if err != nil {
			return fmt.Errorf("priv-key: %w", err)
		}
		s.sealed = key
		s.open = any(key).(crypto.Signer).Public()
	}
	if len(open.content) == 0 {
		return nil
	}
	matching := func(block []byte) (P, error) {
		key, err := public(block)
		if err == nil && s.open != nil && !s.open.(interface{ Equal(crypto.PublicKey) bool }).Equal(key) {
			return key, errors.New("pub-key does not match priv-key")
		}
		return key, err
	}
	key, err := parseKey(open, pemfile.PublicKey, matching, log)
	if err != nil {
		return fmt.Errorf("pub-key: %w", err)
	}
	s.open = key
	return nil
}

func (s *signer) sign(id Identity) (string, error) {
	if s.sealed == nil {
		return "", ErrVerifyOnly
	}
	return jwt.NewWithClaims(s.method, jwt.MapClaims{
		"username": id.User, "revision": id.Revision, "exp": s.now().Add(s.ttl).Unix(),
		"latchkey_cluster": s.cluster, "latchkey_identity": s.identity(),
	}).SignedString(s.sealed)
}

func (s *signer) verify(token string) (Identity, bool) {
	var c claims
	_, err := s.parser.ParseWithClaims(token, &c, func(*jwt.Token) (any, error) { return s.open, nil })
	if r := c.Revision; err != nil || c.Username == "" || r < 1 || r != math.Trunc(r) || r > 1<<53 { // 0 would be any revision
		return Identity{}, false
	}
	if c.Cluster != "" && c.Cluster != s.cluster {
		return Identity{}, false
	}
	if own := s.identity(); own != "" && c.Identity != "" && c.Identity != own {
		return Identity{}, false
	}
	return Identity{User: c.Username, Revision: uint64(c.Revision)}, true
}
