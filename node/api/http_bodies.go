package api

import (
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/body"
)

// This file has the JSON bodies that are neither types of package client nor of package body.
// "make reference" derives the schemas of docs/openapi.yaml from them, by their names.

// Request bodies.
type (
	sessionBody struct {
		TTL body.Duration `json:"ttl"`
	}
	proclaimBody struct {
		Token    client.FencingToken `json:"token"`
		Value    *string             `json:"value"`
		ValueB64 *[]byte             `json:"value_b64"`
	}
	poolBody struct {
		First *body.Natural `json:"first"`
		Last  *body.Natural `json:"last"`
	}
	allocationBody struct {
		Size    body.Natural  `json:"size"`
		Align   body.Natural  `json:"align"`
		At      *body.Natural `json:"at"`
		Session body.Session  `json:"session"`
		Label   string        `json:"label"`
	}
	keyspaceBody struct {
		Join       bool   `json:"join"`
		Leave      bool   `json:"leave"`
		Force      bool   `json:"force"`
		AllowDrops string `json:"allow_drops"`
		Mode       string `json:"mode"`
		Voters     int    `json:"voters"`
		Quota      uint64 `json:"quota"`
		OwnLog     bool   `json:"own_log"`
	}
	votersBody struct {
		Voters int `json:"voters"` // 1, 3 or 5
	}
	survivorBody struct {
		Survivor string `json:"survivor"`
	}
	checkUpdateBody struct {
		Status client.CheckStatus `json:"status"` // passing, warning or critical
		Output string             `json:"output"`
	}
	clientBody struct {
		client.AccessChange
		Valid body.Duration `json:"valid"`
	}
	joinTokenBody struct {
		Server bool          `json:"server"`
		Valid  body.Duration `json:"valid"`
		Rotate bool          `json:"rotate"`
		Names  []string      `json:"names"`
	}
	signInBody struct {
		Code string `json:"code"`
	}
)

// Response bodies.
type (
	deletedJSON struct {
		Deleted bool `json:"deleted"`
		writtenJSON
	}
	sessionJSON struct {
		ID  string `json:"id"`
		TTL string `json:"ttl"`
	}
	sessionsJSON struct {
		Sessions []sessionInfoJSON `json:"sessions"`
		Total    int               `json:"total"`
	}
	sessionEndedJSON struct {
		Ended bool   `json:"ended"`
		ID    string `json:"id"`
	}
	locksJSON struct {
		After string            `json:"after,omitempty"`
		Locks []client.LockInfo `json:"locks"`
	}
	lockGrantedJSON struct {
		Token   client.FencingToken `json:"token"`
		Session string              `json:"session"`
		Version string              `json:"version"`
	}
	lockReleasedJSON struct {
		Name     string `json:"name"`
		Released bool   `json:"released"`
	}
	proclaimedJSON struct {
		Name       string `json:"name"`
		Proclaimed bool   `json:"proclaimed"`
	}
	poolJSON struct {
		First body.Natural `json:"first"`
		Last  body.Natural `json:"last"`
		Name  string       `json:"name"`
	}
	allocationsJSON struct {
		Allocations []client.Allocation `json:"allocations"`
		Name        string              `json:"name"`
	}
	blockFreedJSON struct {
		Freed uint64 `json:"freed"`
		Name  string `json:"name"`
	}
	removedJSON struct {
		Name    string `json:"name"`
		Removed bool   `json:"removed"`
	}
	keyspacesJSON struct {
		Keyspaces []client.KeyspaceInfo `json:"keyspaces"`
	}
	strongKeyspaceJSON struct {
		Name    string   `json:"name"`
		Mode    string   `json:"mode"`
		Members []string `json:"members"`
		Keys    int      `json:"keys"`
		Bytes   int64    `json:"bytes"`
		Digest  string   `json:"digest"`
		Voters  []string `json:"voters"`
		Leader  string   `json:"leader"`

		SizeUnknown bool `json:"size_unknown,omitempty"`
	}
	keyspaceCreatedJSON struct {
		Mode string `json:"mode"`
		Name string `json:"name"`
	}
	keyspaceJoinedJSON struct {
		Joined bool   `json:"joined"`
		Left   bool   `json:"left"`
		Name   string `json:"name"`
	}
	dropsAllowedJSON struct {
		AllowDropsSeconds float64 `json:"allow_drops_seconds"`
		Name              string  `json:"name"`
	}
	voterCountJSON struct {
		Name         string `json:"name"`
		WantedVoters int    `json:"wanted_voters"`
	}
	voterAddedJSON struct {
		Added string `json:"added"`
		Name  string `json:"name"`
	}
	voterRemovedJSON struct {
		Name    string `json:"name"`
		Removed string `json:"removed"`
	}
	decommissionedJSON struct {
		Decommissioned string `json:"decommissioned"`
	}
	takenBackJSON struct {
		TakenBack string `json:"taken_back"`
	}
	servicesJSON struct {
		Index    uint64                  `json:"index"`
		Services []client.ServiceSummary `json:"services"`
	}
	instancesJSON struct {
		Index     uint64                   `json:"index"`
		Instances []client.ServiceInstance `json:"instances"`
		Nodes     []client.ServiceNode     `json:"nodes,omitzero"`
	}
	localServicesJSON struct {
		Instances []client.ServiceInstance `json:"instances"`
		Node      client.ServiceNode       `json:"node"`
	}
	registeredJSON struct {
		Registered string `json:"registered"`
	}
	deregisteredJSON struct {
		Deregistered string `json:"deregistered"`
	}
	checkUpdatedJSON struct {
		Updated string `json:"updated"`
	}
	maintenanceJSON struct {
		Maintenance bool `json:"maintenance"`
	}
	membersJSON struct {
		Members []client.Member `json:"members"`
	}
	leftJSON struct {
		Left       bool   `json:"left"`
		Overridden string `json:"overridden,omitempty"`
	}
	memberLeftJSON struct {
		Left string `json:"left"`
	}
	revokedJSON struct {
		Revoked string `json:"revoked"`
	}
	clientsJSON struct {
		Clients []client.Access `json:"clients"`
	}
	clientRemovedJSON struct {
		Removed string `json:"removed"`
	}
	joinTokenJSON struct {
		Addr   string `json:"addr"`
		Server bool   `json:"server"`
		Token  string `json:"token"`
		Valid  string `json:"valid"`
	}
	rotationJSON struct {
		Done string `json:"done"`
	}
	signInCodeJSON struct {
		Code  string `json:"code"`
		Valid string `json:"valid"`
	}
	signedOutJSON struct {
		SignedOut bool `json:"signed_out"`
	}
)
