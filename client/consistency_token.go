package client

import (
	"fmt"

	"github.com/meshkv/meshkv/internal/model/token"
)

// MaxTokenBytes bounds the length of a Token.
const MaxTokenBytes = token.MaxBytes

// Check returns an error that matches ErrBadRequest if t is malformed.
func (t Token) Check() error {
	_, err := t.parse()
	return err
}

func (t Token) parse() (token.Token, error) {
	parsed, err := token.Parse(string(t))
	if err != nil {
		return parsed, fmt.Errorf("%w: %w", ErrBadRequest, err)
	}
	return parsed, nil
}

// Join returns a token that covers the writes of both t and other, which must belong to
// the same keyspace. Joining dozens of tokens can fail with ErrTooLarge. To shorten a
// joined token, pass it as the After option of a read, and use the token that the read
// returns, which covers the same writes.
func (t Token) Join(other Token) (Token, error) {
	return t.join("", other)
}

// join is like Join, but can produce a shorter token. The token other must be the
// result of a call that waited for the token known. Then other already covers the
// writes of known, so join can drop those writes from t.
func (t Token) join(known, other Token) (Token, error) {
	if t == known || t == "" {
		return other, nil
	}
	if t == other || other == "" {
		return t, nil
	}
	a, err := t.parse()
	if err != nil {
		return "", err
	}
	b, err := other.parse()
	if err != nil {
		return "", err
	}
	if a.Keyspace != b.Keyspace && a.Keyspace != 0 && b.Keyspace != 0 {
		return "", fmt.Errorf("%w: cannot join the consistency tokens, because they belong to different keyspaces", ErrBadRequest)
	}
	if known != "" {
		k, err := known.parse()
		if err != nil {
			return "", err
		}
		a = a.Without(k)
	}
	both, err := token.Join(a, b)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrTooLarge, err)
	}
	text, err := both.Text()
	return Token(text), err
}
