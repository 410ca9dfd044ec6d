package trust

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The limits of a supplied secret.
const (
	minHexDigits = 32 // 128 bits
	// minSupplied applies to all other text, which may have little entropy per character. It
	// exceeds the length of a generated access token, so a truncated one never passes as a secret.
	minSupplied = 64
	maxSupplied = 512
)

var (
	// ownPrefix matches the start of the tokens that meshkv generates, even a damaged one.
	ownPrefix  = regexp.MustCompile(`mkv[a-z]_`)
	hexLayout  = regexp.MustCompile(`^(-?[0-9a-fA-F])+$`)
	uuidLayout = regexp.MustCompile(`^[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}$`)
)

// exampleUUIDs look random, but appear in widely copied documentation.
var exampleUUIDs = []string{
	"45a3bd5207c747a452fd0745e0cfe967", "527347d3965307dcadc0598b8f2b0f4d", "adf4238a882b9ddc4a9d5b6758e4159e", "fe3b8d400ee087836cc2ab1aa9bb16c1", // Consul
	"123e4567e89b12d3a456426614174000", "3fa85f6457174562b3fc2c963f66afa6", "550e8400e29b41d4a716446655440000", "f47ac10b58cc4372a5670e02b2c3d479",
	"6ba7b8109dad11d180b400c04fd430c8", "f81d4fae7dec11d0a76500a0c91e6bf6",
}

// SuppliedAccessToken returns the access token for a secret that meshkv has not generated,
// such as a Consul ACL token. The token names no CA, so connect with [AccessToken.DialVerified].
// The error never quotes the secret.
//
// It checks only the form of the secret. Call [CheckSecret] before you issue the token.
func SuppliedAccessToken(secret string) (AccessToken, error) {
	isHex := len(secret)-strings.Count(secret, "-") >= minHexDigits && hexLayout.MatchString(secret)
	switch {
	case ownPrefix.MatchString(secret):
		return AccessToken{}, errors.New("the secret is a token that meshkv has generated")
	case strings.ContainsFunc(secret, func(c rune) bool { return c <= ' ' || c > '~' }):
		return AccessToken{}, errors.New("the secret must be one word of printable ASCII characters")
	case !isHex && len(secret) < minSupplied || len(secret) > maxSupplied:
		return AccessToken{}, fmt.Errorf("the secret must be a UUID, at least %d hex digits, or other text of %d to %d characters", minHexDigits, minSupplied, maxSupplied)
	}
	sum := sha256.Sum256([]byte("meshkv supplied secret\n" + secret))
	return AccessToken{secret: (*[secretSize]byte)(sum[:secretSize])}, nil
}

// DialVerified is like Dial for a token that names no CA. It leaves the verification to
// crypto/tls: a node's certificate must chain to roots, or to the system's CAs if roots is nil.
// The caller must set ServerName to the host that it dials.
func (t AccessToken) DialVerified(roots *x509.CertPool, clock Clock, protocol string) (*tls.Config, error) {
	own, err := t.Certificate()
	if err != nil {
		return nil, err
	}
	c := baseConfig(clock, protocol)
	c.RootCAs, c.ServerName = roots, ""
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }
	return c, nil
}

// CheckSecret rejects a supplied secret that is malformed or evidently not random. Records hold
// only fast, unsalted hashes, so anyone with a backup could search for a weak secret offline.
// The error never quotes the secret.
//
// CheckSecret does not require the version bits of a random UUID, because Consul fills all
// 128 bits at random.
func CheckSecret(secret string, now time.Time) error {
	if _, err := SuppliedAccessToken(secret); err != nil {
		return err
	}
	lower := strings.ToLower(secret)
	digits := strings.ReplaceAll(lower, "-", "")
	switch {
	case slices.ContainsFunc(exampleUUIDs, func(example string) bool { return strings.Contains(digits, example) }):
		return errors.New("the secret is an example from public documentation")
	case uuidLayout.MatchString(lower) && isTimeBased(digits, now):
		return errors.New("the secret is a time-based UUID, which can be guessed")
	case isPatterned(digits):
		return errors.New("the secret does not look random")
	}
	return nil
}

// isTimeBased reports whether 32 hex digits are a UUID of version 1 or 7 (RFC 9562). One random
// UUID in 32 has such version and variant bits, so the timestamp must also lie between Consul's
// first release and now. That misjudges fewer than one random UUID in 10,000.
func isTimeBased(digits string, now time.Time) bool {
	const gregorianToUnix = 12219292800 // seconds from 1582-10-15 to 1970
	var at time.Time
	switch digits[12] {
	case '1':
		ticks, _ := strconv.ParseInt(digits[13:16]+digits[8:12]+digits[:8], 16, 64) // of 100 ns
		at = time.Unix(ticks/1e7-gregorianToUnix, 0)
	case '7':
		ms, _ := strconv.ParseInt(digits[:12], 16, 64)
		at = time.UnixMilli(ms)
	}
	return strings.Contains("89ab", digits[16:17]) && at.Year() >= 2014 && at.Before(now.Add(24*time.Hour))
}

// isPatterned reports whether at least half of the characters of s follow from earlier ones:
// they continue a run such as 0000, 1234 or 001122, or end a group of four that s already had.
func isPatterned(s string) bool {
	predictable := 0
	for i := range len(s) {
		continues := func(step int) bool { return i >= 2*step && s[i]-s[i-step] == s[i-step]-s[i-2*step] }
		if continues(1) || continues(2) || i >= 3 && strings.Contains(s[:i], s[i-3:i+1]) {
			predictable++
		}
	}
	return 2*predictable >= len(s)
}
