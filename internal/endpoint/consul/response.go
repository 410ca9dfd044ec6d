package consul

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
	"github.com/meshkv/meshkv/internal/format/display"
)

const (
	typeJSON = "application/json"
	typeText = "text/plain; charset=utf-8"

	indent = "    " // of JSON with ?pretty
)

// A reply is a handler's result that is already encoded.
type reply struct {
	status      int // default 200
	contentType string
	body        []byte
}

// jsonReply encodes v as a reply with the given status.
func jsonReply(status int, v any) (reply, error) {
	body, err := json.Marshal(v)
	return reply{status, typeJSON, body}, err
}

// encode converts a handler's results to a response, and sets the response's headers.
func (r *request) encode(result any, err error) (status int, body []byte) {
	needsIndent := r.params.Has("pretty")
	if entries, ok := result.(entryList); ok {
		defer r.server.node.API().UnreadReplies().BeginEncoding(int64(entries.size(needsIndent)))()
		result, needsIndent = entries.reply(needsIndent), false
	}
	out, encoded := result.(reply)
	if err == nil && !encoded && result != nil {
		out, err = jsonReply(http.StatusOK, result)
	}
	if err != nil {
		out = errorReply(err)
	}
	if out.contentType == typeJSON && needsIndent {
		var indented bytes.Buffer
		_ = json.Indent(&indented, out.body, "", indent) // cannot fail: the body is valid JSON
		out.body = append(indented.Bytes(), '\n')
	}
	if out.contentType != "" {
		r.header.Set("Content-Type", out.contentType)
	}
	r.header.Set("Content-Length", strconv.Itoa(len(out.body)))
	r.header.Set("X-Content-Type-Options", "nosniff") // a browser must not render a stored value as HTML
	return cmp.Or(out.status, http.StatusOK), out.body
}

// setQueryHeaders sets the headers that clients require in the response to a query.
func (r *request) setQueryHeaders(index uint64, knownLeader bool, lastContact time.Duration) {
	r.header.Set("X-Consul-Index", strconv.FormatUint(index, 10))
	// Keep Consul's capitalization, on which some clients depend.
	r.header["X-Consul-KnownLeader"] = []string{strconv.FormatBool(knownLeader)}
	r.header["X-Consul-LastContact"] = []string{strconv.FormatInt(lastContact.Milliseconds(), 10)}
}

// A statusError is an error with its own HTTP status.
type statusError struct {
	status  int
	message string
}

func (e *statusError) Error() string { return e.message }

func statusErrorf(status int, format string, args ...any) error {
	return &statusError{status, fmt.Sprintf(format, args...)}
}

func badRequestf(format string, args ...any) error {
	return statusErrorf(http.StatusBadRequest, format, args...)
}

// tooLarge returns the error for an exceeded size limit. OpenTofu splits its state into
// chunks when it sees the words "too large".
func tooLarge(what string, limit int64) error {
	return statusErrorf(http.StatusRequestEntityTooLarge, "%s is too large: the limit is %d KiB", what, limit>>10)
}

// errorReply converts an error to one line of text. Temporary failures have status 500,
// which is the only status that Consul's Go client retries.
func errorReply(err error) reply {
	status, message := http.StatusInternalServerError, err.Error()
	var own *statusError
	switch {
	case errors.As(err, &own):
		status = own.status
	case errors.Is(err, strongkv.ErrCreate): // the wrapped error is not about the client's call
	case errors.Is(err, client.ErrUnknownOutcome):
		message = "the write may or may not have been applied: " + message
	case errors.Is(err, client.ErrNotUpgraded), errors.Is(err, client.ErrNoKeyspace): // not an error of the client
	case errors.Is(err, client.ErrDenied):
		status, message = http.StatusForbidden, "Permission "+message // the message starts with "denied"
	case errors.Is(err, client.ErrNotFound):
		status = http.StatusNotFound
	case errors.Is(err, client.ErrTooLarge), errors.Is(err, unread.ErrLargeRead):
		status = http.StatusRequestEntityTooLarge
	case errors.Is(err, client.ErrBadRequest):
		status = http.StatusBadRequest
	case errors.Is(err, client.ErrConflict):
		status = http.StatusConflict
	case errors.Is(err, client.ErrOverloaded):
		status = http.StatusTooManyRequests
	}
	if errors.Is(err, strongkv.ErrQuorumTimeout) || errors.Is(err, client.ErrNoQuorum) {
		message += "; 'meshkv doctor' shows which servers are down"
	}
	return reply{status, typeText, display.RedactTokens([]byte(display.OneLine(message)))}
}
