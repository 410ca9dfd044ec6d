package unread

import (
	"io"
	"time"
)

// Discard returns after a pause of discardPause, or after discardTimeout in total.
const discardPause, discardTimeout = time.Second, 30 * time.Second

// Discard reads the rest of an oversized request. Many clients send all of a request before
// they read, and would get a reset instead of the error if the server closed the connection.
// Discard returns at once if setReadDeadline fails.
func Discard(r io.Reader, setReadDeadline func(time.Time) error) {
	buf := make([]byte, 32<<10)
	for end := time.Now().Add(discardTimeout); time.Now().Before(end) && setReadDeadline(time.Now().Add(discardPause)) == nil; {
		if _, err := r.Read(buf); err != nil {
			return
		}
	}
}
