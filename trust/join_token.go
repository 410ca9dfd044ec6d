package trust

import (
	"bytes"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// Reasons why a token is rejected.
var (
	// ErrToken means that the text is not a token, or has been truncated or modified.
	ErrToken = errors.New("invalid or truncated token")
	// ErrTokenForeign means that a different CA issued the token.
	ErrTokenForeign = errors.New("the token is for another cluster, or the cluster's CA has been replaced")
	// ErrTokenExpired means that the join token's lifetime has passed.
	ErrTokenExpired = errors.New("the join token has expired")
	// ErrTokenVoid means that the cluster's join tokens were revoked after this one was
	// issued.
	ErrTokenVoid = errors.New("the join token was voided")
)

// accessTokenError is the ErrToken for an access token in place of a join token.
type accessTokenError struct{}

func (accessTokenError) Unwrap() error { return ErrToken }

func (accessTokenError) Error() string {
	return "this is an access token, which is for clients; a node needs a join token, which 'meshkv join-token' prints on a server"
}

const (
	serverPrefix = "mkvs_"
	memberPrefix = "mkvj_"

	macSize       = 16
	maxTokenBytes = 2 << 10
	joinFields    = 5
)

// tokenEncoding is lower-case base32, which needs no escaping in shells or URLs and can
// be selected with a double click.
var tokenEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// A JoinToken lets machines enroll in a cluster. Its text form is "mkvs_" for servers
// or "mkvj_" for members, followed by the base32 encoding of:
//
//	CA key hash, 20 bytes | [kind, made, life, number, names] | HMAC, 16 bytes
//
// The HMAC key is derived from the CA's private key. Every server can therefore verify
// a token, tokens can be issued before the cluster runs, and replacing the CA
// invalidates all of them.
type JoinToken struct {
	Authority KeyHash
	Kind      Kind
	Made      time.Time     // issue time, truncated to the second
	Life      time.Duration // lifetime in whole seconds; 0 means that the token never expires
	// Number is how many times the cluster had voided all its join tokens when this
	// token was issued. The token becomes invalid when the cluster does so again, which
	// raises the count in the AboutJoins record above Number.
	Number uint64
	Names  []string // additional host names for the certificates issued with this token
	// LastRevocation identifies the latest node revocation that the issuing server knew
	// of (see Store.LastRevocation). The token cannot enroll a node whose name was
	// revoked later.
	LastRevocation uint64

	text *string // a pointer, so that printing the token with fmt shows an address instead of the secret
}

// String describes the token without revealing its secret.
func (t JoinToken) String() string { return fmt.Sprintf("join token for a %v", t.Kind) }

// Text returns the token's text form, which is secret. It returns "" for the zero
// token.
func (t JoinToken) Text() string {
	if t.text == nil {
		return ""
	}
	return *t.text
}

// Time returns the time that an enrolling machine should use to verify certificates:
// its clock reading, or the token's issue time if that is later.
func (t JoinToken) Time(clock time.Time) time.Time { return latest(clock, t.Made) }

// JoinToken issues a token with the Kind, Life, Number, Names and LastRevocation of t.
func (a *Authority) JoinToken(t JoinToken, now time.Time) (JoinToken, error) {
	if t.Life < 0 || t.Life%time.Second != 0 {
		return JoinToken{}, fmt.Errorf("invalid join token lifetime %v: use a non-negative number of whole seconds", t.Life)
	}
	if err := CheckNames(t.encodedNames()); err != nil {
		return JoinToken{}, err
	}
	t.Authority, t.Made = a.Hash, time.Unix(now.Unix(), 0)
	body := t.body()
	mac, err := a.mac(body)
	if err != nil {
		return JoinToken{}, err
	}
	return ParseJoinToken(t.prefix() + tokenEncoding.EncodeToString(append(body, mac...)))
}

func (t JoinToken) prefix() string {
	if t.Kind == Server {
		return serverPrefix
	}
	return memberPrefix
}

// body returns the bytes that the HMAC covers.
func (t JoinToken) body() []byte {
	e := crdt.NewEncoder()
	e.Raw(t.Authority[:])
	e.ArrayLen(joinFields)
	e.Uint(uint64(t.Kind))
	e.Uint(uint64(max(0, t.Made.Unix())))
	e.Uint(uint64(t.Life / time.Second))
	e.Uint(t.Number)
	names := t.encodedNames()
	e.ArrayLen(len(names))
	for _, name := range names {
		e.Str(name)
	}
	return e.Bytes()
}

// mac authenticates the body of a join token.
func (a *Authority) mac(body []byte) ([]byte, error) {
	raw, err := a.key.Bytes()
	if err != nil {
		return nil, err
	}
	key, err := hkdf.Key(sha256.New, raw, nil, "meshkv join token", sha256.Size)
	if err != nil {
		return nil, err
	}
	h := hmac.New(sha256.New, key)
	h.Write(body)
	return h.Sum(nil)[:macSize], nil
}

// ParseJoinToken decodes a token without verifying it; only a server can do that, with
// CheckJoinToken. The error matches ErrToken.
func ParseJoinToken(text string) (JoinToken, error) {
	if strings.HasPrefix(text, accessPrefix) {
		return JoinToken{}, accessTokenError{}
	}
	raw, err := decodeToken(text, serverPrefix, memberPrefix)
	if err != nil || len(raw) < len(KeyHash{})+macSize {
		return JoinToken{}, ErrToken
	}
	t := JoinToken{text: &text}
	body := raw[:len(raw)-macSize]
	copy(t.Authority[:], body)
	d := crdt.NewDecoder()
	d.Reset(body[len(t.Authority):])
	if err := t.decode(d); err != nil || t.prefix() != text[:len(memberPrefix)] || !bytes.Equal(t.body(), body) {
		return JoinToken{}, ErrToken
	}
	return t, nil
}

// decode reads the token's fields. It needs no range checks, because ParseJoinToken
// encodes the result again and compares it with the input, which fails for an
// out-of-range value.
func (t *JoinToken) decode(d *crdt.Decoder) error {
	_, err := d.ArrayLen(joinFields)
	kind, kerr := d.Uint()
	made, merr := d.Uint()
	life, lerr := d.Uint()
	number, nerr := d.Uint()
	names, aerr := d.ArrayLen(maxNames)
	if err := errors.Join(err, kerr, merr, lerr, nerr, aerr); err != nil {
		return err
	}
	for range names {
		name, err := d.Str(maxTokenBytes)
		if err != nil {
			return err
		}
		t.Names = append(t.Names, name)
	}
	if kind != uint64(Member) && kind != uint64(Server) {
		return ErrToken
	}
	t.Kind, t.Made, t.Life, t.Number = Kind(kind), time.Unix(int64(made), 0), time.Duration(life)*time.Second, number
	t.Names, t.LastRevocation = decodeNames(t.Names)
	return CheckNames(t.Names)
}

// CheckJoinToken parses and verifies a join token. number is how many times the cluster
// has voided all its join tokens (the revocation count of the AboutJoins record). A
// rejected token yields ErrToken, ErrTokenForeign, ErrTokenVoid or ErrTokenExpired.
func (a *Authority) CheckJoinToken(text string, number uint64, now time.Time) (JoinToken, error) {
	t, err := ParseJoinToken(text)
	if err != nil {
		return JoinToken{}, err
	}
	if t.Authority != a.Hash {
		return JoinToken{}, ErrTokenForeign
	}
	raw, _ := decodeToken(text, serverPrefix, memberPrefix)
	body, mac := raw[:len(raw)-macSize], raw[len(raw)-macSize:]
	want, err := a.mac(body)
	switch {
	case err != nil:
		return JoinToken{}, err
	case !hmac.Equal(mac, want):
		return JoinToken{}, ErrToken
	case t.Number < number:
		return JoinToken{}, ErrTokenVoid
	case t.Life > 0 && !now.Before(t.Made.Add(t.Life)):
		return JoinToken{}, ErrTokenExpired
	}
	return t, nil
}

// decodeToken strips one of the prefixes from text and decodes the rest. It accepts
// only canonical base32, so each token has a single spelling.
func decodeToken(text string, prefixes ...string) ([]byte, error) {
	for _, prefix := range prefixes {
		rest, ok := strings.CutPrefix(text, prefix)
		if !ok || len(text) > maxTokenBytes {
			continue
		}
		raw, err := tokenEncoding.DecodeString(rest)
		if err != nil || tokenEncoding.EncodeToString(raw) != rest {
			return nil, ErrToken
		}
		return raw, nil
	}
	return nil, ErrToken
}
