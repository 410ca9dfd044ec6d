package unread

import (
	"net/http"
	"time"
)

// Handler counts the responses of next against b. If next rejects a request as too large,
// Handler discards the rest of its body.
func (b *Budget) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		counted, body := &responseWriter{ResponseWriter: w, budget: b}, r.Body
		next.ServeHTTP(counted, r)
		if counted.tooLarge && r.Header.Get("Expect") == "" { // with Expect, the client reads first
			Discard(body, http.NewResponseController(w).SetReadDeadline)
		}
	})
}

type responseWriter struct {
	http.ResponseWriter
	budget   *Budget
	tooLarge bool
}

// Unwrap supports http.ResponseController.
func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *responseWriter) WriteHeader(status int) {
	w.tooLarge = status == http.StatusRequestEntityTooLarge
	w.ResponseWriter.WriteHeader(status)
}

func (w *responseWriter) Write(b []byte) (int, error) {
	defer w.budget.Hold(w, len(b)).Release()
	return w.ResponseWriter.Write(b)
}

// Close fails the write in progress, after which net/http closes the connection.
func (w *responseWriter) Close() error {
	return http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Unix(1, 0))
}
