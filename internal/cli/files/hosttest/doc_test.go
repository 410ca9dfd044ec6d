// Package hosttest runs "meshkv files" beside real programs, in its own network and mount namespaces.
package hosttest
