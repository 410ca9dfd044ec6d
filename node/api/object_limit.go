package api

import (
	"fmt"
	"io"
	"net/http"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/jsonlimit"
)

// The most JSON objects that a request body may have. No valid request comes close.
const (
	maxServiceObjects = 4096
	maxTxnObjects     = 16 * client.MaxTxnOps
)

var (
	errServiceObjects = fmt.Errorf("%w: the request body has more than %d JSON objects; register fewer checks", client.ErrTooLarge, maxServiceObjects)
	errTxnObjects     = fmt.Errorf("a transaction can have at most %d compares and operations", client.MaxTxnOps)
)

// withObjectLimit returns a copy of r whose body fails with tooMany if it has more than limit
// JSON objects. It is for the routes whose body says which permission they require.
func withObjectLimit(r *http.Request, limit int, tooMany error) *http.Request {
	limited := *r
	limited.Body = io.NopCloser(jsonlimit.Objects(r.Body, limit, tooMany))
	return &limited
}
