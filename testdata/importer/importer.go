// Package importer has no code of its own; see TestImportingNodeIsCheap.
package importer

import "github.com/meshkv/meshkv/node"

// Node makes the compiler load the type.
var Node *node.Node
