package op

import "errors"

// ErrNodeStopped marks the errors that an embedded node returns to its application once it has
// started to shut down. Unlike a client, which can reconnect, the application must not retry.
var ErrNodeStopped = errors.New("the node has stopped")
