openapi: 3.1.0
info:
  title: meshkv
  version: "1"
  summary: The HTTP API of every node.
  description: Each operation has a curl example. docs/reference/http.md, whose tables of requests are generated from this file, has the conventions and error codes.
  license: {name: Apache-2.0, identifier: Apache-2.0}
servers:
  - url: http://localhost:7951
security:
  - {}
  - accessToken: []
paths:
  /v1/kv/{ks}/{key}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/key"
      - $ref: "#/components/parameters/timeout"
    put:
      summary: Write a value
      tags: [keys]
      description: >-
        The request body is the value. Returns `{"version","token"}`, which are the version and the consistency token of the write.
      operationId: putKv
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
        - $ref: "#/components/parameters/ttl"
        - $ref: "#/components/parameters/ephemeral"
        - $ref: "#/components/parameters/hideSiblings"
        - $ref: "#/components/parameters/ifVersion"
        - $ref: "#/components/parameters/ifAbsent"
        - $ref: "#/components/parameters/guard"
        - $ref: "#/components/parameters/boundTo"
        - $ref: "#/components/parameters/requestId"
      requestBody:
        required: true
        content:
          application/octet-stream: {schema: {type: string, format: binary}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT --data-binary world localhost:7951/v1/kv/demo/hello
    get:
      summary: Read a value
      tags: [keys]
      description: >-
        Returns the raw value, with the headers `Meshkv-Version`, `Meshkv-Origin` and `Meshkv-Token`. With the parameter `siblings` or the header `Accept: application/json`, the response is a JSON entry instead.
      operationId: getKv
      parameters:
        - $ref: "#/components/parameters/afterToken"
        - $ref: "#/components/parameters/siblings"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/revision"
      responses:
        "200": {description: The value, content: {application/octet-stream: {schema: {type: string, format: binary}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/kv/demo/hello
    head:
      summary: Read the version of a value
      tags: [keys]
      description: >-
        Returns only the headers of `GET`.
      operationId: headKv
      parameters:
        - $ref: "#/components/parameters/afterToken"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/revision"
      responses:
        "200": {description: Success}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -I localhost:7951/v1/kv/demo/hello
    delete:
      summary: Delete a key
      tags: [keys]
      description: >-
        Returns `{"deleted":bool,"version","token"}`. The version and the consistency token are empty if the key did not exist.
      operationId: deleteKv
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
        - $ref: "#/components/parameters/ifVersion"
        - $ref: "#/components/parameters/requestId"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Deleted"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/kv/demo/goodbye
  /v1/keys/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List keys, one entry per line
      tags: [keys]
      description: >-
        The response is `application/x-ndjson`, sorted by the bytes of the key.
      operationId: getKeys
      parameters:
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/afterKey"
        - $ref: "#/components/parameters/values"
        - $ref: "#/components/parameters/siblings"
        - $ref: "#/components/parameters/conflicts"
        - $ref: "#/components/parameters/seen"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/revision"
      responses:
        "200": {description: Success, content: {application/x-ndjson: {schema: {$ref: "#/components/schemas/Entry"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl 'localhost:7951/v1/keys/demo?prefix=he&values=true'
  /v1/history/{ks}/{key}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/key"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List the recent changes to a key
      tags: [keys]
      description: >-
        Returns [the history of the key](reference/http.md#history-of-a-key): 100 events by default, and at most 1,000.
      operationId: getHistory
      parameters:
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/local"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/History"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/history/demo/hello
  /v1/changes/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List the changes to a keyspace since a time
      tags: [past]
      description: >-
        Returns `changes`, newest first, as `{"key","time","origin"?,"client"?,"old"?,"new"?}`. `old` and `new` are `{"value","type"?,"expires"?,"ephemeral"?}`; for a data type, `value` is a description. `limit` is at most 10,000.
      operationId: getChanges
      parameters:
        - $ref: "#/components/parameters/pastSince"
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/pastCursor"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Past"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl 'localhost:7951/v1/changes/demo?since=10m'
  /v1/bursts/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: Group the changes since a time into bursts
      tags: [past]
      description: >-
        Returns `bursts`, the 20 newest or largest, each with a summary, the `meshkv undo` command for it, and diffs of three changes. It reads at most a million changes.
      operationId: getBursts
      parameters:
        - $ref: "#/components/parameters/pastSince"
        - $ref: "#/components/parameters/prefix"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Bursts"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl 'localhost:7951/v1/bursts/demo?since=10m'
  /v1/past/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List keys as they were
      tags: [past]
      description: >-
        Returns `contents`, the changes that would recreate the keys, as `{"key","verb","path"?,"value"?,"n"?,"expires"?,"ephemeral"?}`. The changes of one key may span pages.
      operationId: listPast
      parameters:
        - $ref: "#/components/parameters/pastAt"
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/pastCursor"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Past"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl 'localhost:7951/v1/past/demo?at=0s'
  /v1/past/{ks}/{key}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/key"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: Read a value as it was
      tags: [past]
      description: >-
        Returns `entry`, the plain value as it was.
      operationId: getPast
      parameters:
        - $ref: "#/components/parameters/pastAt"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Past"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl 'localhost:7951/v1/past/demo/hello?at=0s'
  /v1/watch/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: Watch a keyspace, one event per line
      tags: [watch]
      operationId: getWatch
      parameters:
        - $ref: "#/components/parameters/acceptEvents"
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/from"
        - $ref: "#/components/parameters/updatesOnly"
        - $ref: "#/components/parameters/types"
        - $ref: "#/components/parameters/only"
        - $ref: "#/components/parameters/notMine"
        - $ref: "#/components/parameters/exact"
      responses:
        "200":
          description: A stream that stays open. The schema is that of one event; an error is the last event
          content:
            text/event-stream: {schema: {anyOf: [{$ref: "#/components/schemas/Event"}, {$ref: "#/components/schemas/Error"}]}}
            application/x-ndjson: {schema: {anyOf: [{$ref: "#/components/schemas/Event"}, {$ref: "#/components/schemas/Error"}]}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -N 'localhost:7951/v1/watch/demo?prefix=he&timeout=1s'
  /v1/counter/{ks}/{key}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/key"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Change a counter
      tags: [types]
      description: >-
        Body: `{"add":5}` or `{"reset":true}`.
      operationId: postCounter
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/CounterBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/counter/demo/my-counter -d '{"add":5}'
    get:
      summary: Read a counter
      tags: [types]
      description: >-
        Returns `{"key","type":"counter","value":5,"version","modified"}`.
      operationId: getCounter
      parameters:
        - $ref: "#/components/parameters/afterToken"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/View"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/counter/demo/my-counter
  /v1/flag/{ks}/{key}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/key"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Change a flag
      tags: [types]
      description: >-
        Body: `{"enable":true}`, with `"inverse":true` for an inverse flag, in which disabling wins over a concurrent enabling.
      operationId: postFlag
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/FlagBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/flag/demo/my-flag -d '{"enable":true}'
    get:
      summary: Read a flag
      tags: [types]
      description: >-
        `type` is `flag` or `inverse-flag`, and `value` is true or false.
      operationId: getFlag
      parameters:
        - $ref: "#/components/parameters/afterToken"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/View"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/flag/demo/my-flag
  /v1/bounded/{ks}/{key}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/key"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Change a bounded counter
      tags: [types]
      description: >-
        Body: `{"create":{"bound":0,"value":100}}`, `{"add":-5}` or `{"transfer":{"to":"NODE","n":10}}`.
      operationId: postBounded
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/BoundedBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/bounded/demo/my-bounded -d '{"create":{"bound":0,"value":100}}'
    get:
      summary: Read a bounded counter
      tags: [types]
      description: >-
        Returns `value`, `bound` and `rights`, which is the amount that this node may subtract.
      operationId: getBounded
      parameters:
        - $ref: "#/components/parameters/afterToken"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/View"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/bounded/demo/my-bounded
  /v1/set/{ks}/{key}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/key"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Change a set
      tags: [types]
      description: >-
        Body: `{"add":["a"],"remove":["b"]}`. For binary elements, use `add_b64` and `remove_b64`. Removals are applied first.
      operationId: postSet
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
        - $ref: "#/components/parameters/ttl"
        - $ref: "#/components/parameters/ephemeral"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/SetBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/set/demo/my-set -d '{"add":["a","b"]}'
    get:
      summary: Read a set
      tags: [types]
      description: >-
        `value` lists the elements, as in `["a"]`, and the optional `value_b64` lists binary elements in base64. `len` is the number of elements. `next`, if present, is the position of the next page.
      operationId: getSet
      parameters:
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/afterPosition"
        - $ref: "#/components/parameters/seen"
        - $ref: "#/components/parameters/element"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Collected"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/set/demo/my-set
  /v1/map/{ks}/{key}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/key"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Change a map
      tags: [types]
      description: >-
        Body: `{"put":{"field":"text","nested":{"field":"text"}},"remove":["field",["nested","field"]]}`. Removals are applied first.
      operationId: postMap
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
        - $ref: "#/components/parameters/ttl"
        - $ref: "#/components/parameters/ephemeral"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/MapBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/map/demo/my-map -d '{"put":{"field":"text"}}'
    get:
      summary: Read a map
      tags: [types]
      description: >-
        `value` is the map, as in `{"nested":{"field":"text"}}`. `len` and `next` are as for a set.
      operationId: getMap
      parameters:
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/afterPosition"
        - $ref: "#/components/parameters/seen"
        - $ref: "#/components/parameters/path"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Collected"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/map/demo/my-map
  /v1/log/{ks}/{key}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/key"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Change a log
      tags: [types]
      description: >-
        Body: `{"append":["text"]}` (or `append_b64`), or `{"cap":100}`.
      operationId: postLog
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/LogBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/log/demo/my-log -d '{"append":["text"]}'
    get:
      summary: Read a log
      tags: [types]
      description: >-
        `value` lists the log's entries. Each entry has the fields `value` (or `value_b64`), `origin` and `modified`. `len` and `next` are as for a set.
      operationId: getLog
      parameters:
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/afterPosition"
        - $ref: "#/components/parameters/seen"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Collected"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/log/demo/my-log
  /v1/update/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Apply a batch of changes to an eventual keyspace, all or none
      tags: [types]
      description: >-
        The body is an object with the list `changes`.
      operationId: postUpdate
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/UpdateBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/update/demo -d '{"changes":[{"verb":"put","key":"a","value":"1"},{"verb":"counter-add","key":"n","n":1}]}'
  /v1/session/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Create a lease session
      tags: [strong]
      description: >-
        Body: `{"ttl":"15s"}`. Returns `{"id":"7","ttl":"15s"}`. `ttl` is at least 1 s, and defaults to 15 s.
      operationId: postSession
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/SessionBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Session"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/session/locks -d '{"ttl":"5m"}'
    get:
      summary: List lease sessions
      tags: [strong]
      description: >-
        Returns `{"sessions","total"}`. `sessions` lists up to 100 sessions. Each has an `id`, and normally its `ttl`, its remaining time (`left`), its attached `keys` and [holder details](reference/http.md#holder-details). If building the list takes more than a second, or the list reaches 1 MiB, the remaining sessions have only an `id`.
      operationId: getSessions
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Sessions"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/session/locks
  /v1/lock/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List the locks that have holders or waiters
      tags: [strong]
      description: >-
        Returns `{"locks":[…],"after"?}`, with up to 100 locks or about 1 MiB per page. Pass the response's `after` as a parameter to get the next page.
      operationId: getLocks
      parameters:
        - {name: after, in: query, description: List only the locks whose names sort after this one, schema: {type: string}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Locks"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/lock/locks
  /v1/lock/{ks}/{name}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/name"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Acquire a lock
      tags: [strong]
      description: >-
        Body: `{"session":"7","wait":"10s"}`. [Further fields](reference/http.md#locks-and-elections) select other kinds of locks. Returns `{"token":7,"session","version"}`. `token` is the fencing token.
      operationId: postLock
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ClaimBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/LockGranted"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/lock/locks/job -d '{"session":"SESSION","wait":"10s"}'
    get:
      summary: List the holders and waiters of a lock
      tags: [strong]
      description: >-
        Returns `{"name","holders","waiting"}`. Each element of `holders` has the fields `session`, `token`, `mode`, `value` and optionally `delayed`. `waiting` lists up to 100 waiters. Holders and waiters include [holder details](reference/http.md#holder-details).
      operationId: getLock
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/LockInfo"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/lock/locks/job
    delete:
      summary: Release a lock
      tags: [strong]
      description: >-
        Pass `session` or `token`. Returns `{"name","released":true}`, or `409 not_held`.
      operationId: deleteLock
      parameters:
        - $ref: "#/components/parameters/session"
        - $ref: "#/components/parameters/token"
        - $ref: "#/components/parameters/requestId"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/LockReleased"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE 'localhost:7951/v1/lock/locks/job?session=SESSION'
  /v1/election/{ks}/{name}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/name"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Campaign in an election, and wait until elected
      tags: [strong]
      description: >-
        Body: `{"session","value","wait"}`. Returns `{"leader","value","token","known":true}`. `leader` is the ID of the leader's lease session.
      operationId: postElection
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ClaimBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Leader"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/election/locks/leader -d '{"session":"SESSION","value":"host-1","wait":"10s"}'
    get:
      summary: Read the current leader of an election
      tags: [strong]
      description: >-
        The response is as for `POST`. `leader` is empty if there is none.
      operationId: getElection
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Leader"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/election/locks/leader
    put:
      summary: Change the value that the leader publishes
      tags: [strong]
      description: >-
        Body: `{"token":7,"value"}`. Returns `{"name","proclaimed":true}`, or `409 not_held`.
      operationId: putElection
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ProclaimBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Proclaimed"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT localhost:7951/v1/election/locks/leader -d '{"token":TOKEN,"value":"host-2"}'
    delete:
      summary: Resign as the leader
      tags: [strong]
      description: >-
        Returns `{"name","released":true}`.
      operationId: deleteElection
      parameters:
        - $ref: "#/components/parameters/session"
        - $ref: "#/components/parameters/token"
        - $ref: "#/components/parameters/requestId"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/LockReleased"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE 'localhost:7951/v1/election/locks/leader?session=SESSION'
  /v1/election/{ks}/{name}/watch:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/name"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: Watch the leader of an election, one state per line
      tags: [strong]
      description: >-
        Each state is like the response to `POST`. The node sends the leader at the start, on each change, and again after 15 s without a change (`application/x-ndjson`, or `text/event-stream` on request).
      operationId: getElectionWatch
      parameters:
        - $ref: "#/components/parameters/acceptEvents"
      responses:
        "200":
          description: A stream that stays open. The schema is that of one event; an error is the last event
          content:
            text/event-stream: {schema: {anyOf: [{$ref: "#/components/schemas/Leader"}, {$ref: "#/components/schemas/Error"}]}}
            application/x-ndjson: {schema: {anyOf: [{$ref: "#/components/schemas/Leader"}, {$ref: "#/components/schemas/Error"}]}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -N 'localhost:7951/v1/election/locks/leader/watch?timeout=1s'
  /v1/txn/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Run an atomic, conditional transaction
      tags: [strong]
      description: >-
        The body is a [transaction](reference/http.md#transactions). Returns `{"succeeded":bool,"results":[…],"version"}`.
      operationId: postTxn
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/TxnBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/TxnResult"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/txn/locks -d '{"compare":[{"key":"a","target":"version","value":0}],"then":[{"put":{"key":"a","value":"1"}}],"else":[{"get":{"key":"a"}}]}'
  /v1/pool/{ks}/{pool}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/pool"
      - $ref: "#/components/parameters/timeout"
    put:
      summary: Create a pool of integers, or change its range
      tags: [strong]
      description: >-
        Body: `{"first":10,"last":99}`. The range is inclusive. Returns `{"name","first","last"}`. Fails with `409 conflict` if an existing allocation would be outside the new range.
      operationId: putPool
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/PoolBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Pool"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT localhost:7951/v1/pool/locks/ports -d '{"first":10,"last":99}'
    post:
      summary: Allocate integers
      tags: [strong]
      description: >-
        Body: `{"size":1,"align":1,"at":10,"session":"7","label":"text"}`. Allocates a block of consecutive integers. By default this is the lowest free block that fits; with `at`, it is the block that starts at that number. All fields are optional. Returns `{"first","size","token","session"?,"label"?}`, or `409 exhausted`.
      operationId: postPool
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/AllocationBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Allocation"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/pool/locks/ports -d '{"size":1}'
    get:
      summary: List allocations
      tags: [strong]
      description: >-
        Returns `{"name","allocations":[…]}`, in ascending order.
      operationId: getPool
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Allocations"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/pool/locks/ports
    delete:
      summary: Free integers, or remove the pool
      tags: [strong]
      description: >-
        With `first` and `token`, frees that block, and returns `{"name","freed":10}`, or `409 not_held`. Without them, removes the whole pool, and returns `{"name","removed":true}`, or `409 conflict` if the pool has allocations.
      operationId: deletePool
      parameters:
        - $ref: "#/components/parameters/first"
        - $ref: "#/components/parameters/token"
        - $ref: "#/components/parameters/requestId"
      responses:
        "200": {description: Success, content: {application/json: {schema: {anyOf: [{$ref: "#/components/schemas/BlockFreed"}, {$ref: "#/components/schemas/Removed"}]}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE 'localhost:7951/v1/pool/locks/ports?first=10&token=TOKEN'
  /v1/session/{ks}/{id}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/id"
      - $ref: "#/components/parameters/timeout"
    put:
      summary: Renew a lease session
      tags: [strong]
      description: >-
        This keep-alive extends the lease session by another `ttl`. Returns its `id` and `ttl`. Fails with `409 session_lost` if the session has expired.
      operationId: putSession
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Session"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT localhost:7951/v1/session/locks/SESSION
    delete:
      summary: Revoke a lease session, and release its locks, keys and allocations
      tags: [strong]
      description: >-
        Returns `{"id","ended":true}`.
      operationId: deleteSession
      parameters:
        - $ref: "#/components/parameters/requestId"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/SessionEnded"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/session/locks/SESSION
  /v1/keyspaces:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List keyspaces
      tags: [keyspaces]
      description: >-
        Returns an object with the list `keyspaces`. Each keyspace has the fields `name`, `mode`, `members` (the nodes that have a replica), `keys`, `cells`, `bytes` and `digest`. `conflicts`, if present, counts the keys that have concurrent values. If `size_unknown` is true, the node has no usable replica of that strong keyspace, so ignore `keys`, `cells` and `bytes`.
      operationId: listKeyspaces
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Keyspaces"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/keyspaces
  /v1/keyspaces/{ks}/settings:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: Read the settings of an eventual keyspace
      tags: [keyspaces]
      description: >-
        Returns all [settings](reference/http.md#settings-of-an-eventual-keyspace).
      operationId: getKeyspacesSettings
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/KeyspaceSettings"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/keyspaces/demo/settings
    post:
      summary: Change the settings of an eventual keyspace
      tags: [keyspaces]
      description: >-
        Changes the settings in the body, and returns all settings.
      operationId: postKeyspacesSettings
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/SettingsChange"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/KeyspaceSettings"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/keyspaces/demo/settings -d '{"max_keys":1000}'
  /v1/keyspaces/{ks}/strong:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: Describe the replicas of a strong keyspace
      tags: [voters]
      description: >-
        Returns the state of the keyspace's Raft group. Use `_system` as the keyspace name for the [placement table](reference/glossary.md).
      operationId: getKeyspacesStrong
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/StrongInfo"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/keyspaces/locks/strong
  /v1/keyspaces/{ks}/check:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Compare the replicas of a strong keyspace
      tags: [voters]
      description: >-
        The replicas are compared at one revision.
      operationId: postKeyspacesCheck
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/ReplicaComparison"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/keyspaces/locks/check
  /v1/keyspaces/{ks}/voters:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    put:
      summary: Set the number of voters of a strong keyspace
      tags: [voters]
      description: >-
        Body: `{"voters":3}`. Returns `{"name","wanted_voters"}` once the Raft group has that many. Fails with `409 conflict` if there are too few servers. After `504 timeout`, the change continues in the background.
      operationId: putKeyspacesVoters
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/VotersBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/VoterCount"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT localhost:7951/v1/keyspaces/locks/voters -d '{"voters":1}'
  /v1/keyspaces/{ks}/voters/{server}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/server"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Add a voter to a strong keyspace
      tags: [voters]
      description: >-
        Returns `{"name","added"}`. After `504 timeout`, the change continues in the background.
      operationId: postKeyspacesVoters
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/VoterAdded"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/keyspaces/locks/voters/host-4
    delete:
      summary: Remove a voter from a strong keyspace
      tags: [voters]
      description: >-
        Returns `{"name","removed"}`. After `504 timeout`, the change continues in the background.
      operationId: deleteKeyspacesVoters
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/VoterRemoved"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/keyspaces/locks/voters/host-4
  /v1/keyspaces/{ks}/recover:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Recover a strong keyspace from one replica after its quorum is lost
      tags: [voters]
      description: >-
        Body: `{"survivor":"SERVER"}`. Restarts the Raft group from one replica after [its quorum is lost](guide/lost-quorum.md), and returns `{"epoch","survivor","index","term"}`. Fails with `409 conflict` if a majority is alive.
      operationId: postKeyspacesRecover
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/SurvivorBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/RecoveryReport"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/keyspaces/locks/recover -d '{"survivor":"host-1"}'
  /v1/recover:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Recover every Raft group that has lost its quorum
      tags: [voters]
      description: >-
        Body: `{"dry_run":true,"force":false,"floor":0}`. The [recovery](guide/lost-quorum.md) starts without a confirmation. Returns `{"dry_run"?,"groups"}`. Check `done` in each group to see whether it was recovered. All fields of the request body are optional.
      operationId: postRecover
      requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/RecoverOptions"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Recovery"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/recover -d '{"dry_run":true}'
  /v1/servers/{name}/decommission:
    parameters:
      - $ref: "#/components/parameters/name"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Move all replicas away from a server
      tags: [voters]
      description: >-
        Returns `{"decommissioned":name}`. After `504 timeout`, the move continues in the background.
      operationId: postServersDecommission
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Decommissioned"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/servers/host-4/decommission
    delete:
      summary: Allow replicas on a decommissioned server again
      tags: [voters]
      description: >-
        Returns `{"taken_back"}`.
      operationId: deleteServersDecommission
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/TakenBack"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/servers/host-4/decommission
  /v1/digest/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: Read a hash of this node's replica of a keyspace
      tags: [keyspaces]
      description: >-
        Returns `{"keyspace","digest","clock","entries"}`. Nodes with equal digests have equal contents. `clock` is a digest of which writes the node has seen, so nodes with equal clocks have seen the same writes.
      operationId: getDigest
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Digest"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/digest/demo
  /v1/keyspaces/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: Describe a keyspace
      tags: [keyspaces]
      description: >-
        Returns one keyspace, in the same form as an element of `GET /v1/keyspaces`. A strong keyspace has `voters` and `leader` instead of `cells`. Fails with `404 not_found` if the node does not replicate the keyspace.
      operationId: getKeyspaces
      responses:
        "200": {description: Success, content: {application/json: {schema: {anyOf: [{$ref: "#/components/schemas/KeyspaceInfo"}, {$ref: "#/components/schemas/StrongKeyspace"}]}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/keyspaces/demo
    post:
      summary: Create a strong keyspace; join or leave an eventual one
      tags: [keyspaces]
      description: >-
        Body: `{"mode":"strong","voters":3,"quota":2147483648}`. Creates the keyspace if it does not exist, and returns `{"name","mode"}`. Fails with `409 conflict` if it exists with other settings. `voters` is 1, 3 or 5, `quota` is in bytes, and `"own_log":true` gives the keyspace its own Raft log. These three fields are optional. <br>The body `{"join":true}` makes this node replicate the eventual keyspace, also after restarts. Returns `{"name","joined":true,"left":false}`. <br>The body `{"leave":true,"force":bool}` makes this node stop replicating the keyspace. The node transfers its data to another replica (the handoff), deletes its own replica, and returns `{"name","joined":false,"left":true}`. Fails with `503 unavailable` if no other replica acknowledged the data in time. `force` skips the handoff. <br>The body `{"allow_drops":"1m"}` lets anti-entropy delete any number of values at this node, for at most 1 h. This overrides the [mass deletion safeguard](guide/concepts.md#how-it-works). Returns `{"name","allow_drops_seconds":60}`.
      operationId: postKeyspaces
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/KeyspaceBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {anyOf: [{$ref: "#/components/schemas/KeyspaceCreated"}, {$ref: "#/components/schemas/KeyspaceJoined"}, {$ref: "#/components/schemas/DropsAllowed"}]}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/keyspaces/locks -d '{"mode":"strong","voters":1}'
    delete:
      summary: Remove a keyspace at every node
      tags: [keyspaces]
      description: >-
        Returns `{"name","removed":true}`. An admin can [restore it](guide/get-data-back.md#restore-a-removed-keyspace) within its history period.
      operationId: deleteKeyspaces
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Removed"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/keyspaces/demo
  /v1/local/services/{id}:
    parameters:
      - $ref: "#/components/parameters/serviceId"
      - $ref: "#/components/parameters/timeout"
    put:
      summary: Register a service at this node
      tags: [services]
      description: >-
        The body is the service. Returns `{"registered":id}`. Fails with `409 conflict` if the ID is held.
      operationId: putService
      requestBody:
        content:
          application/json: {schema: {$ref: "#/components/schemas/Service"}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Registered"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: >-
            curl -X PUT -d '{"name":"web","port":8080}' localhost:7951/v1/local/services/web-1
    delete:
      summary: Deregister a service
      tags: [services]
      description: >-
        Returns `{"deregistered":id}`.
      operationId: deleteService
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Deregistered"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/local/services/web-1
  /v1/local/services:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List this node's services
      tags: [services]
      description: >-
        Returns `{"node","instances"}` for this node, with the latest output of each check.
      operationId: getLocalServices
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/LocalServices"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/local/services
  /v1/local/checks/{id}:
    parameters:
      - $ref: "#/components/parameters/serviceId"
      - $ref: "#/components/parameters/timeout"
    put:
      summary: Register a health check
      tags: [services]
      description: >-
        The body is the check. Returns `{"registered":id}`.
      operationId: putCheck
      parameters:
        - {name: service, in: query, description: "The ID of the instance; without it, the check belongs to the node", schema: {type: string}}
      requestBody:
        content:
          application/json: {schema: {$ref: "#/components/schemas/HealthCheck"}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Registered"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: >-
            curl -X PUT -d '{"ttl":"30s"}' localhost:7951/v1/local/checks/disk
    post:
      summary: Update a TTL check
      tags: [services]
      description: >-
        Body: `{"status":"warning","output":"text"}`. Returns `{"updated":id}`. The status defaults to `passing`.
      operationId: postCheck
      requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/CheckUpdateBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/CheckUpdated"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: >-
            curl -d '{"status":"warning","output":"90% full"}' localhost:7951/v1/local/checks/disk
    delete:
      summary: Deregister a health check
      tags: [services]
      description: >-
        Returns `{"deregistered":id}`.
      operationId: deleteCheck
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Deregistered"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/local/checks/disk
  /v1/local/maintenance:
    parameters:
      - $ref: "#/components/parameters/timeout"
    put:
      summary: Start the maintenance of this node
      tags: [services]
      description: >-
        Applies to all instances of the node. Returns `{"maintenance":true}`.
      operationId: putNodeMaintenance
      parameters:
        - {name: reason, in: query, description: Why the maintenance takes place, schema: {type: string}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Maintenance"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT localhost:7951/v1/local/maintenance
    delete:
      summary: End the maintenance of this node
      tags: [services]
      description: >-
        Returns `{"maintenance":false}`.
      operationId: deleteNodeMaintenance
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Maintenance"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/local/maintenance
  /v1/local/maintenance/{id}:
    parameters:
      - $ref: "#/components/parameters/serviceId"
      - $ref: "#/components/parameters/timeout"
    put:
      summary: Start the maintenance of an instance
      tags: [services]
      description: >-
        Returns `{"maintenance":true}`.
      operationId: putMaintenance
      parameters:
        - {name: reason, in: query, description: Why the maintenance takes place, schema: {type: string}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Maintenance"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: >-
            curl -X PUT -d '{}' -o /dev/null localhost:7951/v1/local/services/db --next -X PUT localhost:7951/v1/local/maintenance/db
    delete:
      summary: End the maintenance of an instance
      tags: [services]
      description: >-
        Returns `{"maintenance":false}`.
      operationId: deleteMaintenance
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Maintenance"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/local/maintenance/db
  /v1/services:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List services
      tags: [services]
      description: >-
        Returns `{"index","services"}`: the tags of each service, and the number of its instances in each status.
      operationId: getServices
      parameters:
        - $ref: "#/components/parameters/tag"
        - $ref: "#/components/parameters/status"
        - $ref: "#/components/parameters/node"
        - $ref: "#/components/parameters/address"
        - $ref: "#/components/parameters/index"
        - $ref: "#/components/parameters/wait"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Services"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/services
  /v1/services/{name}:
    parameters:
      - $ref: "#/components/parameters/name"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List the instances of a service
      tags: [services]
      description: >-
        Returns `{"index","instances"}`. An instance is `{"service","node","status","checks","held"?,"create_index","modify_index","health_index"}`; the oldest has the lowest `create_index`. If `service` has no `address`, use that of `node`.
      operationId: getService
      parameters:
        - $ref: "#/components/parameters/tag"
        - $ref: "#/components/parameters/status"
        - $ref: "#/components/parameters/node"
        - $ref: "#/components/parameters/address"
        - $ref: "#/components/parameters/index"
        - $ref: "#/components/parameters/wait"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Instances"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl 'localhost:7951/v1/services/web?status=passing'
  /v1/instances:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List the instances of all services
      tags: [services]
      description: >-
        Returns `{"index","instances","nodes"}` for all services.
      operationId: getInstances
      parameters:
        - $ref: "#/components/parameters/tag"
        - $ref: "#/components/parameters/status"
        - $ref: "#/components/parameters/node"
        - $ref: "#/components/parameters/address"
        - $ref: "#/components/parameters/index"
        - $ref: "#/components/parameters/wait"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Instances"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl 'localhost:7951/v1/instances?node=host-1'
  /v1/hold:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Keep a key or a service for as long as the request is open
      tags: [services]
      description: >-
        See [Holds](reference/http.md#holds).
      operationId: postHold
      parameters:
        - $ref: "#/components/parameters/acceptEvents"
        - {name: stream, in: query, description: "The body stays open for keepalives, and its end removes the entry", schema: {type: boolean}}
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/HoldBody"}}}}
      responses:
        "200":
          description: A stream that stays open. The schema is that of one event; an error is the last event
          content:
            text/event-stream: {schema: {anyOf: [{$ref: "#/components/schemas/HoldEvent"}, {$ref: "#/components/schemas/Error"}]}}
            application/x-ndjson: {schema: {anyOf: [{$ref: "#/components/schemas/HoldEvent"}, {$ref: "#/components/schemas/Error"}]}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: >-
            curl -N -d '{"keyspace":"workers","key":"host-1","value":"up"}' 'localhost:7951/v1/hold?timeout=1s'
  /v1/members:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List members
      tags: [members]
      description: >-
        Returns an object with the list `members`. Each member has the fields `name`, `addr`, `status`, `zone`, `roles` and `inc` (its incarnation), and optionally `api_addr`, `rtt_ms`, `connection` and `via`. `connection` is `relay` for a member [behind NAT](reference/deployments.md#machines-behind-nat), and `gateway` for one that [reaches only some members](reference/deployments.md#networks-behind-a-gateway). `via` names the members that carry its traffic. `status` is `alive`, `suspect`, `failed` or `left`, as this node sees it. `last_seen` is when this node declared a failed member failed, unless that was before its own start.
      operationId: getMembers
      parameters:
        - {name: member, in: query, description: Return this member's response instead of the target node's, schema: {type: string}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Members"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/members
  /v1/status:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: Read the status of the node
      tags: [members]
      description: >-
        Returns the node's [status](reference/metrics.md#status), including its `problems`, each with a `code`, a `cause` and a `fix`.
      operationId: getStatus
      parameters:
        - {name: member, in: query, description: Return this member's response instead of the target node's, schema: {type: string}}
      responses:
        "200": {description: "The status: docs/reference/metrics.md explains its fields", content: {application/json: {schema: {$ref: "#/components/schemas/Status"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/status
  /v1/sign-in:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Create a one-time sign-in code for the web UI
      tags: [sign-in]
      description: >-
        Returns `{"code","valid"}`: a one-time code for a sign-in link to the [web UI](guide/monitoring.md#web-ui), and how long the code is valid. The code is empty if no sign-in is required.
      operationId: postSignIn
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/SignInCode"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/sign-in
    put:
      summary: Sign a browser in with a code
      tags: [sign-in]
      description: >-
        Body: `{"code"}`. Redeems a one-time sign-in code, and returns the caller's identity and permissions, as `GET` does. The response's `Meshkv-Page` header contains a secret. The browser authenticates its later requests by sending the secret in the same header.
      operationId: putSignIn
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/SignInBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/SignedIn"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT localhost:7951/v1/sign-in -d '{"code":"CODE"}'
    get:
      summary: Read the caller's identity and permissions
      tags: [sign-in]
      description: >-
        Returns `{"secured","signed_in","client","read":[…],"write":[…],"admin":[…]}`.
      operationId: getSignIn
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/SignedIn"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/sign-in
    delete:
      summary: Sign a browser out
      tags: [sign-in]
      description: >-
        Invalidates the secret in `Meshkv-Page`, and returns `{"signed_out":true}`.
      operationId: deleteSignIn
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/SignedOut"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/sign-in
  /v1/leave:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Leave the cluster permanently, and stop
      tags: [members]
      description: >-
        The node returns `{"left":true}`, and exits. A server first moves its replicas away, and continues to move them even if the request times out. If the node cannot leave safely, the request fails with `409 conflict` or `503 no_quorum`, and the message says what would be lost. `?force=true` makes the node leave anyway; the response then has that message in `"overridden"`.
      operationId: postLeave
      parameters:
        - {name: force, in: query, description: Leave even if data is lost, schema: {type: boolean}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Left"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/leave
  /v1/members/{name}/force-leave:
    parameters:
      - $ref: "#/components/parameters/name"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Mark a failed member as left
      tags: [members]
      description: >-
        The change applies on all nodes. Returns `{"left":name}`. Fails with `400 bad_request` if the member is alive. It also frees the member's [container subnet](network/operations.md#remove-a-host), if it has one, which needs a quorum.
      operationId: postMembersForceLeave
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/MemberLeft"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/members/host-4/force-leave
  /v1/members/{name}/revoke:
    parameters:
      - $ref: "#/components/parameters/name"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Revoke a node's certificate and remove it from the cluster
      tags: [clients]
      description: >-
        [Revokes the node](guide/security-incidents.md#revoke-a-node), and returns `{"revoked"}`. To rejoin, the node needs a join token that was created after the revocation. Unless you pass `?force=true`, the request fails with `404` for an unknown name, and with `409` if a strong keyspace would lose its quorum.
      operationId: postMembersRevoke
      parameters:
        - {name: force, in: query, description: "Revoke even an unknown name, or a voter that a quorum needs", schema: {type: boolean}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Revoked"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/members/host-4/revoke
  /v1/clients:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List clients and their permissions
      tags: [clients]
      description: >-
        Returns an object with the list `clients`. Each client has a `name`, and its permissions in the optional lists `read`, `write` and `admin`. `tokens` is the number of its valid access tokens, and the optional `expires` is when the newest of them expires.
      operationId: listClients
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Clients"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/clients
  /v1/clients/{name}:
    parameters:
      - $ref: "#/components/parameters/name"
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Grant permissions to a client, or issue an access token
      tags: [clients]
      description: >-
        Body: `{"read":["KS"],"write":["KS/PREFIX"],"admin":["*"],"only":bool,"token":bool,"undo":bool,"valid":"720h"}`. Creates or updates the client, and returns it. The listed permissions are added to the existing ones; with `only`, they replace the existing ones. With `token`, the response contains a new access token, which you cannot retrieve again later. The client's earlier access tokens then expire within an hour. `valid` optionally sets the lifetime of the new token. Within that hour, `undo` withdraws the newest token and keeps the one that it replaced, to which `valid` then applies.
      operationId: postClients
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ClientBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Access"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/clients/web -d '{"read":["demo"],"token":true}'
    delete:
      summary: Remove a client with its permissions and access tokens
      tags: [clients]
      description: >-
        Returns `{"removed"}`.
      operationId: deleteClients
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/ClientRemoved"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/clients/web
  /v1/join-tokens:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Create a join token
      tags: [clients]
      description: >-
        Body: `{"server":bool,"valid":"1h","rotate":bool,"names":["HOST"]}`. Returns `{"token","addr","server","valid"}`. A new node joins with `meshkv join TOKEN@HOST`. In the request, `rotate` invalidates all earlier join tokens, and `names` adds host names to the certificates that are issued with this token.
      operationId: postJoinTokens
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/JoinTokenBody"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/JoinToken"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/join-tokens -d '{"valid":"1h"}'
  /v1/authority/renew:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Start a routine CA rotation
      tags: [clients]
      description: >-
        A step of a [CA rotation](guide/rotate-ca.md). Returns `{"done"}`, or `409 conflict` if some nodes are not ready.
      operationId: postAuthorityRenew
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Rotation"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/authority/renew
  /v1/authority/replace:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Start a CA rotation after the theft of a server
      tags: [clients]
      description: >-
        A step of a [CA rotation](guide/rotate-ca.md). Returns `{"done"}`, or `409 conflict` if some nodes are not ready.
      operationId: postAuthorityReplace
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Rotation"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/authority/replace
  /v1/authority/finish:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Finish a CA rotation, and stop trusting the previous CA
      tags: [clients]
      description: >-
        A step of a [CA rotation](guide/rotate-ca.md). Returns `{"done"}`, or `409 conflict` if some nodes are not ready.
      operationId: postAuthorityFinish
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Rotation"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/authority/finish
  /livez:
    get:
      summary: Liveness probe
      tags: [members]
      description: >-
        Returns `200 ok` while the process is responsive.
      operationId: getLivez
      responses:
        "200": {description: A plain-text response, content: {text/plain: {schema: {type: string}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/livez
  /readyz:
    get:
      summary: Readiness probe
      tags: [members]
      description: >-
        Returns `200 ok` if the node is [ready](reference/guarantees.md#readiness), or else `503 not ready`.
      operationId: getReadyz
      parameters:
        - $ref: "#/components/parameters/verbose"
      responses:
        "200": {description: A plain-text response, content: {text/plain: {schema: {type: string}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl 'localhost:7951/readyz?verbose'
  /safe-to-stop:
    get:
      summary: Report whether the next server can be taken down
      tags: [members]
      description: >-
        Returns `200 ok` if one more server [can be taken down](reference/servers.md#check-that-a-server-can-be-stopped), otherwise `503` with one reason per line. It needs no access token, but only administrators see the reasons.
      operationId: getSafeToStop
      responses:
        "200": {description: It is safe, content: {text/plain: {schema: {type: string}}}}
        "503": {description: It is not safe; one reason per line, content: {text/plain: {schema: {type: string}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/safe-to-stop
  /metrics:
    get:
      summary: Prometheus metrics
      tags: [members]
      description: >-
        See [metrics](reference/metrics.md).
      operationId: getMetrics
      responses:
        "200": {description: A plain-text response, content: {text/plain: {schema: {type: string}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/metrics
components:
  securitySchemes:
    accessToken: {type: http, scheme: bearer, description: "In a secured cluster, an access token from 'meshkv token NAME'"}
  parameters:
    ks: {name: ks, in: path, required: true, description: The keyspace, schema: {type: string}}
    key: {name: key, in: path, required: true, description: "The key, percent-encoded; it may contain slashes", schema: {type: string}}
    id: {name: id, in: path, required: true, description: The ID of the lease session, schema: {type: string}}
    name: {name: name, in: path, required: true, description: "The name of the lock, election, node, client or service", schema: {type: string}}
    pool: {name: pool, in: path, required: true, description: The pool, schema: {type: string}}
    server: {name: server, in: path, required: true, description: The name of a server, schema: {type: string}}
    durable: {name: durable, in: query, description: Wait until the write is on this node's disk, schema: {type: boolean}}
    acks: {name: acks, in: query, description: "Wait until this many members have the write: `local`, `quorum`, `all` or a number. See [write concern](reference/guarantees.md#write-concern)", schema: {type: string}}
    afterToken: {name: after, in: query, description: "First wait until the node has the writes that this consistency token covers. If you have none yet, pass an empty value. The response then has a consistency token that covers all writes that the node has seen", schema: {type: string}}
    seen: {name: seen, in: query, description: "First wait until the node has the writes that this consistency token covers. Lists use this name because they use `after` for pagination", schema: {type: string}}
    ttl: {name: ttl, in: query, description: "Expire the entry after this duration, such as `30s`. A strong keyspace rounds it up to milliseconds. In a set or map, it applies only to the elements or fields that the request adds", schema: {type: string}}
    ephemeral: {name: ephemeral, in: query, description: "Keep the entry visible only while the node that serves the request is alive. In a set or map, it applies only to the elements or fields that the request adds", schema: {type: boolean}}
    ifVersion: {name: if-version, in: query, description: "Write only if the key has this version; otherwise fail with `409 conflict` (strong keyspaces)", schema: {type: string}}
    hideSiblings: {name: hide-siblings, in: query, description: Keep older concurrent values hidden after the entry has expired, schema: {type: boolean}}
    ifAbsent: {name: if-absent, in: query, description: Write only if the key does not exist (strong keyspaces), schema: {type: boolean}}
    guard: {name: guard, in: query, description: "`TOKEN:LOCK`. Write only if the lock is held with this fencing token; otherwise fail with `409 not_held` (strong keyspaces)", schema: {type: string}}
    boundTo: {name: session, in: query, description: Delete the key when this lease session expires or is revoked (strong keyspaces), schema: {type: string}}
    requestId: {name: request-id, in: query, description: "A unique ID of 1 to 64 bytes, which [makes the request safe to retry](reference/http.md#request-ids) (strong keyspaces)", schema: {type: string}}
    siblings: {name: siblings, in: query, description: "Include the key's siblings. In a list, this costs one more read per key. The siblings' values are returned even without `values`, and may be newer than the consistency token that the list returns", schema: {type: boolean}}
    conflicts: {name: conflicts, in: query, description: "List only the keys that have concurrently written values, with their `siblings` (eventual keyspaces)", schema: {type: boolean}}
    consistency: {name: consistency, in: query, description: "`local` reads this node's replica, and may return stale data. A node without a replica forwards the read to a node that has one. `linearizable` requires a strong keyspace, and is the default there", schema: {type: string}}
    revision: {name: revision, in: query, description: "Read the state at this revision (strong keyspaces). May fail with `410 compacted` or `400 future_revision`", schema: {type: integer}}
    prefix: {name: prefix, in: query, description: "Only keys with this prefix. It is matched literally, so the prefix `net1` matches the key `net10`, but the prefix `net1/` does not", schema: {type: string}}
    limit: {name: limit, in: query, description: The maximum number of results, schema: {type: integer}}
    pastAt: {name: at, in: query, description: "A duration ago, a timestamp or Unix seconds. Required without a cursor", schema: {type: string}}
    pastSince: {name: since, in: query, description: "A duration ago, a timestamp or Unix seconds. Required without a cursor", schema: {type: string}}
    pastCursor: {name: cursor, in: query, description: "The field `next` of the previous page", schema: {type: string}}
    afterKey: {name: after, in: query, description: "In a list: only keys that sort after this key", schema: {type: string}}
    afterPosition: {name: after, in: query, description: "When reading a set, map or log: the field `next` of the previous page. A page has at most 10,000 elements and 256 KiB", schema: {type: string}}
    values: {name: values, in: query, description: Include the values, schema: {type: boolean}}
    local: {name: local, in: query, description: Do not forward the request if this node lacks the keyspace, schema: {type: boolean}}
    from: {name: from, in: query, description: Resume after the event with this cursor, schema: {type: string}}
    updatesOnly: {name: updates-only, in: query, description: "Skip the snapshot, and start with `synced`", schema: {type: boolean}}
    types: {name: types, in: query, description: "Only keys of these types, separated by commas: `register`, `counter`, `set`, `map`, `flag`, `inverse-flag`, `log`, `bounded`. If a key changes to a type that you did not select, the watch reports a `delete`", schema: {type: string}}
    only: {name: only, in: query, description: "Only these kinds of changes, separated by commas: `put`, `deleted`, `expired`, `owner-failed`", schema: {type: string}}
    notMine: {name: not-mine, in: query, description: "Omit changes that were made at this node (eventual keyspaces)", schema: {type: boolean}}
    exact: {name: exact, in: query, description: "If the watch cannot resume from its cursor, fail with `410 compacted` instead of sending `resync` and a new snapshot (strong keyspaces)", schema: {type: boolean}}
    element: {name: element, in: query, description: Test whether the set contains this element, schema: {type: string}}
    path: {name: path, in: query, description: "Read a single field of the map: a name, or a path such as `[\"a\",\"b\"]`", schema: {type: string}}
    session: {name: session, in: query, description: The lease session that holds the lock or leadership, schema: {type: string}}
    token: {name: token, in: query, description: "The fencing token of the lock or leadership, or the allocation token of the block", schema: {type: integer}}
    first: {name: first, in: query, description: The first integer of the block, schema: {type: integer}}
    serviceId: {name: id, in: path, required: true, description: The ID of the service instance or check; it may contain slashes, schema: {type: string}}
    tag: {name: tag, in: query, description: "Only instances with this tag. Repeat the parameter to require several tags", schema: {type: array, items: {type: string}}}
    status: {name: status, in: query, description: "Only instances with one of these statuses, separated by commas: `passing`, `warning`, `critical`", schema: {type: string}}
    node: {name: node, in: query, description: Only instances at this node, schema: {type: string}}
    address: {name: address, in: query, description: Only instances with this address, schema: {type: string}}
    index: {name: index, in: query, description: "The `index` of the previous response. The request returns when the index differs, and has no default `timeout`. An index is valid only at the node that returned it", schema: {type: integer}}
    wait: {name: wait, in: query, description: "How long to wait for another index: 5 minutes by default, and at most 15", schema: {type: string}}
    acceptEvents: {name: Accept, in: header, required: true, description: "Selects server-sent events, which generated clients can read as they arrive. Other values select NDJSON", schema: {type: string, enum: [text/event-stream]}}
    verbose: {name: verbose, in: query, description: "Add one line for each warning, and for each reason why the node is not ready", schema: {type: boolean}}
    timeout: {name: timeout, in: query, description: "The request timeout, such as 5s", schema: {type: string}}
  responses:
    Error:
      description: "An error: docs/reference/http.md lists the codes"
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
  # "make reference" generates the rest of this file from the Go types of the same names.
  schemas:
    Access:
      type: object
      required: [name, tokens]
      properties:
        name: {type: string}
        read: {type: array, items: {type: string}}
        write: {type: array, items: {type: string}}
        admin: {type: array, items: {type: string}}
        tokens: {type: integer, format: int64, description: "number of valid access tokens"}
        token: {type: string, description: "newly issued token; no node stores it, so it cannot be retrieved later"}
        expires: {type: string, format: date-time}
        replaced_expires: {type: string, format: date-time}
    Allocation:
      type: object
      required: [first, size, token]
      properties:
        first: {type: integer, format: int64}
        first_text: {type: string}
        size: {type: integer, format: int64}
        size_text: {type: string}
        token: {type: integer, format: int64}
        session: {type: string}
        label: {type: string}
    AllocationBody:
      type: object
      properties:
        size: {type: integer, format: int64}
        align: {type: integer, format: int64}
        at: {type: integer, format: int64}
        session: {type: string}
        label: {type: string}
    Allocations:
      type: object
      required: [allocations, name]
      properties:
        allocations: {type: array, items: {$ref: "#/components/schemas/Allocation"}}
        name: {type: string}
    BlockFreed:
      type: object
      required: [freed, name]
      properties:
        freed: {type: integer, format: int64}
        name: {type: string}
    BootstrapStatus:
      type: object
      required: [running, done, total]
      properties:
        running: {type: boolean}
        peer: {type: string, description: "the peer that supplies the data"}
        done: {type: integer, format: int64, description: "values received so far"}
        total: {type: integer, format: int64, description: "values that the peer had at the start; 0 if not known yet"}
    BoundedBody:
      type: object
      properties:
        create: {type: object, required: [], properties: {bound: {type: integer, format: int64}, value: {type: integer, format: int64}}}
        add: {type: integer, format: int64}
        transfer: {type: object, required: [], properties: {to: {type: string}, "n": {type: integer, format: int64}}}
    Burst:
      type: object
      required: [count, first, last, summary, command, samples]
      properties:
        count: {type: integer, format: int64, description: "the number of changes"}
        deletes: {type: boolean}
        first: {type: string, format: date-time}
        last: {type: string, format: date-time}
        summary: {type: string, description: "what was changed and by whom"}
        command: {type: string, description: "the shell command that undoes the burst"}
        samples: {type: array, items: {$ref: "#/components/schemas/BurstSample"}, description: "the newest changes"}
    BurstSample:
      type: object
      required: [key, diff]
      properties:
        key: {type: string, description: "with unprintable characters escaped"}
        diff: {type: array, items: {type: string}, description: "lines for people; removed ones start with -, and added ones with +"}
    Bursts:
      type: object
      required: [node, at, changes, bursts]
      properties:
        node: {type: string, description: "the node whose history was read"}
        at: {type: string, format: date-time, description: "the requested time, by that node's clock"}
        changes: {type: integer, format: int64, description: "the number of changes that were read"}
        more: {type: boolean, description: "older changes were not read"}
        gap: {type: string, description: "why changes may be missing"}
        bursts: {type: array, items: {$ref: "#/components/schemas/Burst"}, description: "newest first"}
    ChangeBody:
      type: object
      properties:
        verb: {type: string}
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
        "n": {type: integer, format: int64}
        bound: {type: integer, format: int64}
        to: {type: string}
        ttl: {type: string}
        ephemeral: {type: boolean}
        value: {type: string}
        value_b64: {type: string, contentEncoding: base64}
        path: {type: array, items: {type: string}}
        path_b64: {type: array, items: {type: string, contentEncoding: base64}}
    CheckResult:
      type: object
      required: [id, name, type, status]
      properties:
        id: {type: string}
        name: {type: string}
        type: {type: string}
        notes: {type: string}
        status: {type: string}
        output: {type: string}
    CheckUpdateBody:
      type: object
      properties:
        status: {type: string, description: "passing, warning or critical"}
        output: {type: string}
    CheckUpdated:
      type: object
      required: [updated]
      properties:
        updated: {type: string}
    ClaimBody:
      type: object
      properties:
        session: {type: string}
        wait: {type: string}
        value: {type: string}
        value_b64: {type: string, contentEncoding: base64}
        mode: {type: string}
        places: {type: integer, format: int64}
        delay: {type: string}
        claim: {type: integer, format: int64}
    ClientBody:
      type: object
      properties:
        valid: {type: string}
        read: {type: array, items: {type: string}}
        write: {type: array, items: {type: string}}
        admin: {type: array, items: {type: string}}
        only: {type: boolean}
        token: {type: boolean}
        undo: {type: boolean}
        secret: {type: string}
    ClientRemoved:
      type: object
      required: [removed]
      properties:
        removed: {type: string}
    Clients:
      type: object
      required: [clients]
      properties:
        clients: {type: array, items: {$ref: "#/components/schemas/Access"}}
    ClockStatus:
      type: object
      required: [offset_ms, neighbours]
      properties:
        offset_ms: {type: number}
        neighbours: {type: integer, format: int64}
    Collected:
      type: object
      required: [type, value, len, version]
      properties:
        type: {type: string}
        value: {}
        value_b64: {type: array, items: {type: string, contentEncoding: base64}}
        fields: {type: array, items: {$ref: "#/components/schemas/Field"}}
        len: {type: integer, format: int64}
        version: {type: string}
        modified: {type: string, format: date-time}
        expires: {type: string, format: date-time}
        next: {type: string}
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
    CompareBody:
      type: object
      properties:
        target: {type: string}
        op: {type: string}
        value: {}
        value_b64: {type: string, contentEncoding: base64}
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
        end: {type: string}
        end_b64: {type: string, contentEncoding: base64}
        prefix: {type: string}
        prefix_b64: {type: string, contentEncoding: base64}
    CounterBody:
      type: object
      properties:
        add: {type: integer, format: int64}
        reset: {type: boolean}
    Decommissioned:
      type: object
      required: [decommissioned]
      properties:
        decommissioned: {type: string}
    Deleted:
      type: object
      required: [deleted, version, token]
      properties:
        deleted: {type: boolean}
        version: {type: string}
        token: {type: string}
    Deregistered:
      type: object
      required: [deregistered]
      properties:
        deregistered: {type: string}
    Diagnosis:
      type: object
      required: [request_seconds, heard_seconds, causes, requests]
      properties:
        request_seconds: {type: number}
        heard_seconds: {type: object, additionalProperties: {type: number}}
        causes: {type: array, items: {type: string}}
        time: {type: string, format: date-time, description: "current time on the node's clock"}
        open_files: {type: integer, format: int64}
        max_files: {type: integer, format: int64}
        memory_bytes: {type: integer, format: int64, description: "bytes of memory in use"}
        max_memory_bytes: {type: integer, format: int64, description: "memory limit in bytes; 0 if there is none"}
        disk_free_bytes: {type: integer, format: int64, description: "free bytes on the data directory's file system"}
        disk_bytes: {type: integer, format: int64}
        certificate_ends: {type: string, format: date-time}
        requests: {type: integer, format: int64}
    Digest:
      type: object
      required: [keyspace, digest, clock, entries]
      properties:
        keyspace: {type: string}
        digest: {type: string, description: "hash of the contents, in hex"}
        clock: {type: string, description: "hash of the set of writes seen, in hex"}
        entries: {type: integer, format: int64, description: "number of stored values, elements and fields"}
    DivergenceStatus:
      type: object
      required: [peer, reason, sample]
      properties:
        peer: {type: string}
        since: {type: string, format: date-time}
        reason: {type: string}
        sample: {type: array, items: {$ref: "#/components/schemas/Key"}}
    DropsAllowed:
      type: object
      required: [allow_drops_seconds, name]
      properties:
        allow_drops_seconds: {type: number}
        name: {type: string}
    Entry:
      type: object
      properties:
        type: {type: string}
        value: {type: string, contentEncoding: base64}
        version: {type: string}
        origin: {type: string}
        modified: {type: string, format: date-time}
        expires: {type: string, format: date-time}
        ephemeral: {type: boolean}
        siblings: {type: array, items: {$ref: "#/components/schemas/Sibling"}}
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
    Error:
      type: object
      required: [error]
      properties:
        error: {type: object, required: [code, message], properties: {code: {type: string}, message: {type: string}, acked: {type: integer, format: int64, description: "only for the code write_concern"}, want: {type: integer, format: int64, description: "only for write_concern; omitted if unknown"}}}
    Event:
      type: object
      required: [type]
      properties:
        type: {type: string}
        entry: {$ref: "#/components/schemas/Entry"}
        prev: {$ref: "#/components/schemas/Entry"}
        reason: {type: string}
        cursor: {type: string}
        more: {type: boolean}
    Field:
      type: object
      properties:
        path: {type: array, items: {type: string}}
        path_b64: {type: array, items: {type: string, contentEncoding: base64}}
        value: {type: string}
        value_b64: {type: string, contentEncoding: base64}
    FieldBody:
      type: object
      properties:
        value: {type: string}
        value_b64: {type: string, contentEncoding: base64}
        path: {type: array, items: {type: string}}
        path_b64: {type: array, items: {type: string, contentEncoding: base64}}
    FlagBody:
      type: object
      properties:
        enable: {type: boolean}
        inverse: {type: boolean}
    GetBody:
      type: object
      properties:
        revision: {type: integer, format: int64}
        limit: {type: integer, format: int64}
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
        end: {type: string}
        end_b64: {type: string, contentEncoding: base64}
        prefix: {type: string}
        prefix_b64: {type: string, contentEncoding: base64}
    GroupHealth:
      type: object
      required: [name, failure_tolerance, replicas]
      properties:
        name: {type: string}
        keyspaces: {type: array, items: {type: string}}
        failure_tolerance: {type: integer, format: int64}
        leader: {type: string, description: "server name"}
        change: {type: string, description: "the membership change in progress"}
        replicas: {type: array, items: {$ref: "#/components/schemas/ReplicaHealth"}}
        wanted_voters: {type: integer, format: int64}
    GroupRecovery:
      type: object
      required: [name, keyspaces, voters, lost, action, done, epoch]
      properties:
        name: {type: string, description: "\"_system\", a Raft log that keyspaces share, or a keyspace with its own log"}
        keyspaces: {type: array, items: {type: string}, description: "the user keyspaces that the group serves"}
        voters: {type: integer, format: int64, description: "number of voters before the recovery"}
        lost: {type: array, items: {type: string}, description: "replica IDs of the voters that are gone"}
        action: {type: string}
        survivor: {type: string}
        index: {type: integer, format: int64}
        term: {type: integer, format: int64}
        done: {type: boolean}
        epoch: {type: integer, format: int64}
        floor: {type: integer, format: int64, description: "after the recovery, revisions, fencing tokens and lease IDs start above this number"}
    Health:
      type: object
      required: [failure_tolerance, survives_zone_loss, safe_to_stop, reasons, problems, groups]
      properties:
        failure_tolerance: {anyOf: [{type: integer, format: int64}, {type: "null"}]}
        survives_zone_loss: {type: boolean}
        safe_to_stop: {type: boolean}
        seen_by: {type: string}
        reasons: {type: array, items: {type: string}}
        problems: {type: array, items: {$ref: "#/components/schemas/HealthProblem"}, description: "the most serious first"}
        groups: {type: array, items: {$ref: "#/components/schemas/GroupHealth"}, description: "sorted by name"}
    HealthCheck:
      type: object
      properties:
        ttl: {type: string}
        interval: {type: string}
        timeout: {type: string}
        deregister_critical_after: {type: string}
        id: {type: string}
        name: {type: string}
        notes: {type: string}
        status: {type: string}
        http: {type: string}
        method: {type: string, description: "default GET"}
        header: {type: object, additionalProperties: {type: array, items: {type: string}}}
        body: {type: string}
        tls_skip_verify: {type: boolean}
        tls_server_name: {type: string}
        disable_redirects: {type: boolean}
        tcp: {type: string}
        tcp_use_tls: {type: boolean}
        grpc: {type: string}
        grpc_use_tls: {type: boolean}
        success_before_passing: {type: integer, format: int64}
        failures_before_critical: {type: integer, format: int64}
        failures_before_warning: {type: integer, format: int64}
    HealthProblem:
      type: object
      required: [kind, problem, action]
      properties:
        kind: {type: string}
        servers: {type: array, items: {type: string}, description: "the servers concerned"}
        problem: {type: string}
        action: {type: string}
    History:
      type: object
      required: [keyspace, node, since, events]
      properties:
        keyspace: {type: string}
        node: {type: string}
        since: {type: string, format: date-time}
        ops_since: {type: string, format: date-time}
        events: {type: array, items: {type: object, required: [type, shown], properties: {type: {type: string}, version: {type: string}, origin: {type: string}, modified: {type: string, format: date-time}, arrived: {type: string, format: date-time}, lag_ms: {type: number}, removes: {type: array, items: {type: string}}, shown: {type: boolean}, bytes: {type: integer, format: int64}, value: {type: string, contentEncoding: base64}}}}
        more: {type: boolean}
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
    HoldBody:
      type: object
      properties:
        service: {$ref: "#/components/schemas/Service"}
        keyspace: {type: string}
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
        value: {type: string}
        value_b64: {type: string, contentEncoding: base64}
    HoldEvent:
      type: object
      required: [type]
      properties:
        keepalive_ms: {type: integer, format: int64, description: "only in the first event"}
        type: {type: string, description: "held, heartbeat or released"}
    Instances:
      type: object
      required: [index, instances]
      properties:
        index: {type: integer, format: int64}
        instances: {type: array, items: {$ref: "#/components/schemas/ServiceInstance"}}
        nodes: {type: array, items: {$ref: "#/components/schemas/ServiceNode"}}
    JoinToken:
      type: object
      required: [addr, server, token, valid]
      properties:
        addr: {type: string}
        server: {type: boolean}
        token: {type: string}
        valid: {type: string}
    JoinTokenBody:
      type: object
      properties:
        server: {type: boolean}
        valid: {type: string}
        rotate: {type: boolean}
        names: {type: array, items: {type: string}}
    Key:
      type: object
      properties:
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
    KeyspaceBody:
      type: object
      properties:
        join: {type: boolean}
        leave: {type: boolean}
        force: {type: boolean}
        allow_drops: {type: string}
        mode: {type: string}
        voters: {type: integer, format: int64}
        quota: {type: integer, format: int64}
        own_log: {type: boolean}
    KeyspaceCreated:
      type: object
      required: [mode, name]
      properties:
        mode: {type: string}
        name: {type: string}
    KeyspaceInfo:
      type: object
      required: [name, mode, members, keys, cells, bytes, digest]
      properties:
        name: {type: string}
        mode: {type: string, description: "\"eventual\" or \"strong\""}
        members: {type: array, items: {type: string}, description: "sorted names of the nodes known to have a replica"}
        keys: {type: integer, format: int64, description: "visible keys"}
        cells: {type: integer, format: int64, description: "stored values, set elements and map fields, including those that reads do not return"}
        bytes: {type: integer, format: int64, description: "total size of the keys, paths and values counted in Cells"}
        digest: {type: string, description: "hash of the contents, in hex"}
        settings: {$ref: "#/components/schemas/KeyspaceSettings"}
        invalid: {type: integer, format: int64}
        consul_prefix: {type: string}
        consul_moves: {type: object, additionalProperties: {type: string}}
        consul_mounts: {type: object, additionalProperties: {type: string}}
        conflicts: {type: integer, format: int64}
        size_unknown: {type: boolean}
    KeyspaceJoined:
      type: object
      required: [joined, left, name]
      properties:
        joined: {type: boolean}
        left: {type: boolean}
        name: {type: string}
    KeyspaceSettings:
      type: object
      required: [frozen]
      properties:
        frozen: {type: boolean}
        max_value: {type: integer, format: int64}
        max_keys: {type: integer, format: int64}
        max_bytes: {type: integer, format: int64}
        rate: {type: integer, format: int64}
        settle_after_ms: {type: integer, format: int64}
        schema: {type: string}
        order: {type: string}
        history: {type: string}
    KeyspaceStatus:
      type: object
      required: [name, keys, cells, bytes, pending, clock_entries, clock_closed, clock_sealed, rejected, watchers, ops_issued, ops_applied, ops_duplicate, queued_ops, queued_bytes, recent_bytes, neighbours, links_behind, unequal, sessions_running, sessions_done, sessions_aborted, session_sent_bytes, session_recv_bytes, fuse_held, bootstrap, scrub, lag, origins, diverged, divergences, drops, refused, invalid]
      properties:
        name: {type: string}
        keys: {type: integer, format: int64}
        cells: {type: integer, format: int64}
        bytes: {type: integer, format: int64, description: "total size of keys and values"}
        pending: {type: integer, format: int64, description: "deletions that arrived before the writes that they delete"}
        clock_entries: {type: integer, format: int64, description: "entries in the replica's version vector: one per process run (incarnation) that has written"}
        clock_closed: {type: integer, format: int64, description: "how many of the process runs in the version vector have ended"}
        clock_sealed: {type: integer, format: int64, description: "how many of the ended runs are final, which means that all members agree on their writes"}
        rejected: {type: integer, format: int64, description: "values discarded because this node was away from the cluster too long; counted since the keyspace was opened"}
        watchers: {type: integer, format: int64}
        ops_issued: {type: integer, format: int64}
        ops_applied: {type: integer, format: int64}
        ops_duplicate: {type: integer, format: int64}
        queued_ops: {type: integer, format: int64, description: "writes waiting to be sent, summed over all links"}
        queued_bytes: {type: integer, format: int64}
        recent_bytes: {type: integer, format: int64, description: "size of the recent writes retained for retransmission"}
        neighbours: {type: integer, format: int64, description: "links on which writes are broadcast"}
        links_behind: {type: integer, format: int64, description: "links that dropped their send queue; anti-entropy will deliver those writes"}
        unequal: {type: integer, format: int64, description: "peers whose Merkle roots differed in at least the last two checks"}
        sessions_running: {type: integer, format: int64}
        sessions_done: {type: integer, format: int64}
        sessions_aborted: {type: integer, format: int64}
        session_sent_bytes: {type: integer, format: int64}
        session_recv_bytes: {type: integer, format: int64}
        fuse_held: {type: integer, format: int64}
        bootstrap: {$ref: "#/components/schemas/BootstrapStatus"}
        scrub: {$ref: "#/components/schemas/ScrubStatus"}
        lag: {$ref: "#/components/schemas/LagStatus", description: "replication lag over all writers"}
        origins: {type: array, items: {$ref: "#/components/schemas/OriginStatus"}, description: "lag per writer, highest first, at most 20"}
        diverged: {type: boolean, description: "whether Divergences is non-empty"}
        divergences: {type: array, items: {$ref: "#/components/schemas/DivergenceStatus"}}
        drops: {type: object, additionalProperties: {type: integer, format: int64}, description: "dropped items by reason"}
        refused: {type: object, additionalProperties: {type: integer, format: int64}, description: "client writes that the keyspace settings rejected, by reason"}
        invalid: {type: integer, format: int64, description: "values replicated from other nodes that violate the settings"}
        joining: {type: boolean}
        conflicts: {type: integer, format: int64}
    Keyspaces:
      type: object
      required: [keyspaces]
      properties:
        keyspaces: {type: array, items: {$ref: "#/components/schemas/KeyspaceInfo"}}
    LagStatus:
      type: object
      required: [count, p50_ms, p99_ms]
      properties:
        count: {type: integer, format: int64}
        p50_ms: {type: number}
        p99_ms: {type: number}
    Leader:
      type: object
      required: [leader, known]
      properties:
        leader: {type: string}
        token: {type: integer, format: int64}
        known: {type: boolean}
        value: {type: string}
        value_b64: {type: string, contentEncoding: base64}
    Left:
      type: object
      required: [left]
      properties:
        left: {type: boolean}
        overridden: {type: string}
    LinkStatus:
      type: object
      required: [rtt_ms, peer, addr, sent_bytes, recv_bytes, queued, queued_bytes, roles, in_sync, behind, sessions]
      properties:
        rtt_ms: {type: number}
        peer: {type: string}
        addr: {type: string}
        sent_bytes: {type: integer, format: int64}
        recv_bytes: {type: integer, format: int64}
        queued: {type: integer, format: int64, description: "writes waiting to be sent"}
        queued_bytes: {type: integer, format: int64}
        roles: {type: object, additionalProperties: {type: integer, format: int64}}
        in_sync: {type: integer, format: int64, description: "keyspaces whose Merkle roots matched the peer's at the last check"}
        behind: {type: integer, format: int64, description: "keyspaces that dropped the writes queued for this peer; anti-entropy will deliver those writes"}
        sessions: {type: integer, format: int64, description: "anti-entropy rounds in progress"}
    LocalServices:
      type: object
      required: [instances, node]
      properties:
        instances: {type: array, items: {$ref: "#/components/schemas/ServiceInstance"}}
        node: {$ref: "#/components/schemas/ServiceNode"}
    LockGranted:
      type: object
      required: [token, session, version]
      properties:
        token: {type: integer, format: int64}
        session: {type: string}
        version: {type: string}
    LockHolder:
      type: object
      required: [session, mode]
      properties:
        session: {type: string}
        token: {type: integer, format: int64}
        mode: {type: string}
        delayed: {type: boolean}
        value: {type: string}
        value_b64: {type: string, contentEncoding: base64}
        host: {type: string}
        process: {type: string}
        client: {type: string}
        since: {type: string, format: date-time}
    LockInfo:
      type: object
      required: [name, holders, waiting]
      properties:
        name: {type: string}
        holders: {type: array, items: {$ref: "#/components/schemas/LockHolder"}}
        waiting: {type: array, items: {$ref: "#/components/schemas/LockHolder"}}
    LockReleased:
      type: object
      required: [name, released]
      properties:
        name: {type: string}
        released: {type: boolean}
    Locks:
      type: object
      required: [locks]
      properties:
        after: {type: string}
        locks: {type: array, items: {$ref: "#/components/schemas/LockInfo"}}
    LogBody:
      type: object
      properties:
        append: {type: array, items: {type: string}}
        append_b64: {type: array, items: {type: string, contentEncoding: base64}}
        cap: {type: integer, format: int64}
    Maintenance:
      type: object
      required: [maintenance]
      properties:
        maintenance: {type: boolean}
    MapBody:
      type: object
      properties:
        put: {type: object, additionalProperties: {}}
        fields: {type: array, items: {$ref: "#/components/schemas/FieldBody"}}
        remove: {type: array, items: {type: array, items: {type: string}}}
        remove_b64: {type: array, items: {type: array, items: {type: string, contentEncoding: base64}}}
    Member:
      type: object
      required: [name, addr, status, zone, roles, inc]
      properties:
        rtt_ms: {type: number}
        name: {type: string}
        addr: {type: string, description: "host:port of the mesh port"}
        api_addr: {type: string, description: "host:port of the API; empty if disabled or unknown"}
        status: {type: string}
        zone: {type: string}
        roles: {type: array, items: {type: string}}
        inc: {type: string, description: "incarnation (ID of this run of the process), in hex"}
        meta: {type: object, additionalProperties: {type: string}}
        stopped: {type: boolean}
        last_seen: {type: string, format: date-time}
        connection: {type: string}
        via: {type: array, items: {type: string}}
    MemberLeft:
      type: object
      required: [left]
      properties:
        left: {type: string}
    Members:
      type: object
      required: [members]
      properties:
        members: {type: array, items: {$ref: "#/components/schemas/Member"}}
    OpBody:
      type: object
      properties:
        put: {$ref: "#/components/schemas/PutBody"}
        delete: {$ref: "#/components/schemas/SpanBody"}
        get: {$ref: "#/components/schemas/GetBody"}
        txn: {$ref: "#/components/schemas/TxnBody"}
    OriginStatus:
      type: object
      required: [name, count, p50_ms, p99_ms]
      properties:
        name: {type: string}
        heard: {type: string, format: date-time}
        count: {type: integer, format: int64}
        p50_ms: {type: number}
        p99_ms: {type: number}
    Past:
      type: object
      required: [node, at, now]
      properties:
        contents: {type: array, items: {type: object, required: [verb], properties: {verb: {type: string}, path: {type: array, items: {type: string}}, path_b64: {type: array, items: {type: string, contentEncoding: base64}}, value: {type: string, contentEncoding: base64}, "n": {type: integer, format: int64}, expires: {type: string, format: date-time}, ephemeral: {type: boolean}, key: {type: string}, key_b64: {type: string, contentEncoding: base64}}}}
        node: {type: string, description: "the node whose history was read"}
        at: {type: string, format: date-time, description: "the requested time, by that node's clock"}
        now: {type: string, format: date-time, description: "that node's clock"}
        late: {type: integer, format: int64}
        gap: {type: string}
        from: {type: string, format: date-time}
        gaps: {type: array, items: {$ref: "#/components/schemas/PastGap"}}
        entry: {$ref: "#/components/schemas/Entry"}
        changes: {type: array, items: {$ref: "#/components/schemas/PastChange"}, description: "newest first"}
        next: {type: string, description: "the cursor of the next page; empty on the last page"}
    PastChange:
      type: object
      required: [time]
      properties:
        time: {type: string, format: date-time}
        origin: {type: string}
        client: {type: string}
        old: {$ref: "#/components/schemas/PastValue"}
        new: {$ref: "#/components/schemas/PastValue"}
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
    PastGap:
      type: object
      required: [to, reason]
      properties:
        from: {type: string, format: date-time, description: "zero if the history starts at To"}
        to: {type: string, format: date-time}
        reason: {type: string}
    PastValue:
      type: object
      required: [value]
      properties:
        type: {type: string}
        value: {type: string, contentEncoding: base64}
        expires: {type: string, format: date-time}
        ephemeral: {type: boolean}
    Pool:
      type: object
      required: [first, last, name]
      properties:
        first: {type: integer, format: int64}
        last: {type: integer, format: int64}
        name: {type: string}
    PoolBody:
      type: object
      properties:
        first: {type: integer, format: int64}
        last: {type: integer, format: int64}
    Problem:
      type: object
      required: [code, cause]
      properties:
        code: {type: string}
        subject: {type: string}
        nodes: {type: array, items: {type: string}}
        cause: {type: string}
        fix: {type: string}
        seen_by: {type: array, items: {type: string}}
        age_seconds: {type: integer, format: int64}
    ProclaimBody:
      type: object
      properties:
        token: {type: integer, format: int64}
        value: {type: string}
        value_b64: {type: string, contentEncoding: base64}
    Proclaimed:
      type: object
      required: [name, proclaimed]
      properties:
        name: {type: string}
        proclaimed: {type: boolean}
    PutBody:
      type: object
      properties:
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
        value: {type: string}
        value_b64: {type: string, contentEncoding: base64}
        session: {type: string}
    ReadOnlyReplica:
      type: object
      required: [node, compared, differs]
      properties:
        node: {type: string}
        compared: {type: boolean}
        differs: {type: boolean}
        why: {type: string, description: "how it differs, or why it was not compared"}
    RecoverOptions:
      type: object
      properties:
        dry_run: {type: boolean}
        force: {type: boolean}
        floor: {type: integer, format: int64}
    Recovery:
      type: object
      required: [groups]
      properties:
        dry_run: {type: boolean}
        groups: {type: array, items: {$ref: "#/components/schemas/GroupRecovery"}}
    RecoveryReport:
      type: object
      required: [epoch, survivor, index, term]
      properties:
        epoch: {type: integer, format: int64}
        survivor: {type: string, description: "the server from whose replica the group restarts"}
        index: {type: integer, format: int64, description: "index of the survivor's last log entry; any later entries are lost"}
        term: {type: integer, format: int64}
    Registered:
      type: object
      required: [registered]
      properties:
        registered: {type: string}
    Removed:
      type: object
      required: [name, removed]
      properties:
        name: {type: string}
        removed: {type: boolean}
    ReplicaComparison:
      type: object
      required: [name, at, equal, replicas]
      properties:
        name: {type: string}
        at: {type: string, format: date-time}
        equal: {type: boolean, description: "all replicas that returned a digest agree"}
        replicas: {type: array, items: {$ref: "#/components/schemas/ReplicaDigest"}}
        read_only: {type: array, items: {$ref: "#/components/schemas/ReadOnlyReplica"}}
    ReplicaDigest:
      type: object
      required: [server, replica, differs]
      properties:
        server: {type: string}
        replica: {type: string, description: "replica ID"}
        digest: {type: string, description: "hash of the state, in hex; empty if the replica returned none"}
        revision: {type: integer, format: int64, description: "revision at which the replicas were compared"}
        differs: {type: boolean, description: "the digest differs from the most common one"}
        why: {type: string, description: "why Digest is empty"}
    ReplicaHealth:
      type: object
      required: [id, server, voter, state, lag]
      properties:
        id: {type: string, description: "SERVER/DISK: the server's name and the ID of its disk"}
        server: {type: string}
        zone: {type: string}
        voter: {type: boolean}
        state: {type: string}
        lag: {type: integer, format: int64, description: "committed log entries that the replica lacks"}
    Revoked:
      type: object
      required: [revoked]
      properties:
        revoked: {type: string}
    Rotation:
      type: object
      required: [done]
      properties:
        done: {type: string}
    ScrubStatus:
      type: object
      required: [runs, differences]
      properties:
        runs: {type: integer, format: int64}
        differences: {type: integer, format: int64, description: "mismatches between stored values and their hashes that were repaired"}
    SeedStatus:
      type: object
      required: [addr, reached]
      properties:
        addr: {type: string}
        reached: {type: boolean, description: "whether a member responds at Addr"}
        problem: {type: string, description: "why Addr was not reached, if known"}
    Service:
      type: object
      properties:
        name: {type: string}
        id: {type: string}
        tags: {type: array, items: {type: string}}
        address: {type: string}
        port: {type: integer, format: int64}
        meta: {type: object, additionalProperties: {type: string}}
        weights: {$ref: "#/components/schemas/ServiceWeights"}
        enable_tag_override: {type: boolean}
        tagged_addresses: {type: object, additionalProperties: {$ref: "#/components/schemas/ServiceAddress"}}
        ports: {type: array, items: {$ref: "#/components/schemas/ServicePort"}}
        bracket_address: {type: boolean}
        checks: {type: array, items: {$ref: "#/components/schemas/HealthCheck"}}
    ServiceAddress:
      type: object
      properties:
        address: {type: string}
        port: {type: integer, format: int64}
    ServiceInstance:
      type: object
      required: [service, node, status, checks]
      properties:
        service: {$ref: "#/components/schemas/Service", description: "Service.Checks is nil"}
        node: {$ref: "#/components/schemas/ServiceNode"}
        status: {type: string, description: "the worst status in Checks and Node.Checks"}
        checks: {type: array, items: {$ref: "#/components/schemas/CheckResult"}, description: "the service's own checks"}
        held: {type: boolean, description: "the registration ends with its [Hold]"}
        create_index: {type: integer, format: int64}
        modify_index: {type: integer, format: int64}
        health_index: {type: integer, format: int64}
    ServiceNode:
      type: object
      required: [name, address, status, checks]
      properties:
        name: {type: string}
        address: {type: string, description: "the host of the node's mesh address"}
        zone: {type: string}
        status: {type: string, description: "the worst status in Checks"}
        checks: {type: array, items: {$ref: "#/components/schemas/CheckResult"}}
        meta: {type: object, additionalProperties: {type: string}}
    ServicePort:
      type: object
      properties:
        name: {type: string}
        port: {type: integer, format: int64}
        default: {type: boolean}
    ServiceSummary:
      type: object
      required: [name, tags, passing, warning, critical]
      properties:
        name: {type: string}
        tags: {type: array, items: {type: string}, description: "the tags of all instances, sorted"}
        passing: {type: integer, format: int64}
        warning: {type: integer, format: int64}
        critical: {type: integer, format: int64}
    ServiceWeights:
      type: object
      properties:
        passing: {type: integer, format: int64}
        warning: {type: integer, format: int64}
    Services:
      type: object
      required: [index, services]
      properties:
        index: {type: integer, format: int64}
        services: {type: array, items: {$ref: "#/components/schemas/ServiceSummary"}}
    Session:
      type: object
      required: [id, ttl]
      properties:
        id: {type: string}
        ttl: {type: string}
    SessionBody:
      type: object
      properties:
        ttl: {type: string}
    SessionEnded:
      type: object
      required: [ended, id]
      properties:
        ended: {type: boolean}
        id: {type: string}
    SessionInfo:
      type: object
      required: [id]
      properties:
        id: {type: string}
        ttl: {type: string}
        left: {type: string}
        keys: {type: array, items: {type: string}, description: "keys that are deleted with the session"}
        host: {type: string}
        process: {type: string}
        client: {type: string}
        since: {type: string, format: date-time}
    Sessions:
      type: object
      required: [sessions, total]
      properties:
        sessions: {type: array, items: {$ref: "#/components/schemas/SessionInfo"}}
        total: {type: integer, format: int64}
    SetBody:
      type: object
      properties:
        add: {type: array, items: {type: string}}
        add_b64: {type: array, items: {type: string, contentEncoding: base64}}
        remove: {type: array, items: {type: string}}
        remove_b64: {type: array, items: {type: string, contentEncoding: base64}}
    SettingsChange:
      type: object
      properties:
        frozen: {type: boolean}
        max_value: {type: integer, format: int64}
        max_keys: {type: integer, format: int64}
        max_bytes: {type: integer, format: int64}
        rate: {type: integer, format: int64}
        settle_after_ms: {type: integer, format: int64}
        schema: {type: string}
        order: {type: string}
        history: {type: string}
    Sibling:
      type: object
      required: [value, version, origin, modified]
      properties:
        value: {type: string, contentEncoding: base64}
        version: {type: string}
        origin: {type: string}
        modified: {type: string, format: date-time}
    SignInBody:
      type: object
      properties:
        code: {type: string}
    SignInCode:
      type: object
      required: [code, valid]
      properties:
        code: {type: string}
        valid: {type: string}
    SignedIn:
      type: object
      required: [secured, signed_in, client, read, write, admin]
      properties:
        secured: {type: boolean}
        signed_in: {type: boolean, description: "the caller signed in through a link"}
        client: {type: string, description: "empty if the caller is unknown or unrestricted"}
        read: {type: array, items: {type: string}}
        write: {type: array, items: {type: string}}
        admin: {type: array, items: {type: string}}
    SignedOut:
      type: object
      required: [signed_out]
      properties:
        signed_out: {type: boolean}
    SpanBody:
      type: object
      properties:
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
        end: {type: string}
        end_b64: {type: string, contentEncoding: base64}
        prefix: {type: string}
        prefix_b64: {type: string, contentEncoding: base64}
    Status:
      type: object
      required: [name, inc, version, mesh_addr, api_addr, uptime_seconds, ready, not_ready, members, links, keyspaces, strong, storage, clock, drops, warnings, problems, cluster_id, node_id, seeds, speaks, older, failure_tolerance, safe_to_stop]
      properties:
        name: {type: string}
        inc: {type: string}
        version: {type: string}
        mesh_addr: {type: string}
        mesh_name: {type: string}
        api_addr: {type: string}
        uptime_seconds: {type: number}
        ready: {type: boolean}
        not_ready: {type: array, items: {type: string}}
        members: {type: object, additionalProperties: {type: integer, format: int64}}
        links: {type: array, items: {$ref: "#/components/schemas/LinkStatus"}}
        keyspaces: {type: array, items: {$ref: "#/components/schemas/KeyspaceStatus"}}
        strong: {type: array, items: {$ref: "#/components/schemas/StrongStatus"}}
        storage: {$ref: "#/components/schemas/StorageStatus"}
        clock: {$ref: "#/components/schemas/ClockStatus"}
        drops: {type: object, additionalProperties: {type: integer, format: int64}}
        warnings: {type: array, items: {type: string}}
        problems: {type: array, items: {$ref: "#/components/schemas/Problem"}}
        cluster_id: {type: string}
        cluster_name: {type: string}
        node_id: {type: string}
        seeds: {type: array, items: {$ref: "#/components/schemas/SeedStatus"}}
        speaks: {type: string}
        older: {type: array, items: {type: string}}
        failure_tolerance: {anyOf: [{type: integer, format: int64}, {type: "null"}]}
        safe_to_stop: {type: boolean}
        health: {$ref: "#/components/schemas/Health"}
        diagnosis: {$ref: "#/components/schemas/Diagnosis"}
    StorageStatus:
      type: object
      required: [lag_seconds, path, bytes, log_bytes, commits, backlog_bytes]
      properties:
        lag_seconds: {type: number}
        path: {type: string, description: "empty for a memory-only node"}
        bytes: {type: integer, format: int64, description: "size on disk"}
        log_bytes: {type: integer, format: int64, description: "size of the write-ahead log since the last checkpoint"}
        commits: {type: integer, format: int64}
        backlog_bytes: {type: integer, format: int64, description: "bytes that are not on disk yet"}
    StrongEntry:
      type: object
      required: [value, version, create, mod, puts]
      properties:
        value: {type: string, contentEncoding: base64}
        version: {type: string}
        create: {type: integer, format: int64}
        mod: {type: integer, format: int64}
        puts: {type: integer, format: int64}
        session: {type: string}
        modified: {type: string, format: date-time}
        expires: {type: string, format: date-time}
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
    StrongInfo:
      type: object
      required: [name, group, epoch, leader, term, voters, applied, commit, revision, compacted, keys, bytes, quota]
      properties:
        name: {type: string}
        group: {type: string, description: "Raft group ID; never reused"}
        epoch: {type: integer, format: int64, description: "incremented each time the group is recovered after losing its quorum"}
        leader: {type: string, description: "name of the leader's node; empty if unknown"}
        term: {type: integer, format: int64}
        voters: {type: array, items: {$ref: "#/components/schemas/StrongVoter"}}
        applied: {type: integer, format: int64, description: "last applied log index on the serving node, or on the voter that it queried"}
        commit: {type: integer, format: int64}
        revision: {type: integer, format: int64}
        compacted: {type: integer, format: int64}
        keys: {type: integer, format: int64}
        bytes: {type: integer, format: int64}
        quota: {type: integer, format: int64}
        beside: {type: array, items: {type: string}}
        wanted_voters: {type: integer, format: int64}
    StrongKeyspace:
      type: object
      required: [name, mode, members, keys, bytes, digest, voters, leader]
      properties:
        name: {type: string}
        mode: {type: string}
        members: {type: array, items: {type: string}}
        keys: {type: integer, format: int64}
        bytes: {type: integer, format: int64}
        digest: {type: string}
        voters: {type: array, items: {type: string}}
        leader: {type: string}
        size_unknown: {type: boolean}
    StrongStatus:
      type: object
      required: [age_seconds, name, role, revision, behind]
      properties:
        age_seconds: {anyOf: [{type: number}, {type: "null"}]}
        name: {type: string}
        role: {type: string}
        leader: {type: string, description: "the current leader, as far as this replica knows"}
        revision: {type: integer, format: int64, description: "latest revision applied on this node"}
        behind: {type: integer, format: int64}
    StrongVoter:
      type: object
      required: [server, replica, role, alive]
      properties:
        server: {type: string}
        replica: {type: string, description: "replica ID; changes if the server loses its disk"}
        role: {type: string, description: "\"voter\" or \"learner\""}
        alive: {type: boolean, description: "whether gossip membership considers the server alive"}
    SurvivorBody:
      type: object
      properties:
        survivor: {type: string}
    TakenBack:
      type: object
      required: [taken_back]
      properties:
        taken_back: {type: string}
    TxnBody:
      type: object
      properties:
        compare: {type: array, items: {$ref: "#/components/schemas/CompareBody"}}
        then: {type: array, items: {$ref: "#/components/schemas/OpBody"}}
        else: {type: array, items: {$ref: "#/components/schemas/OpBody"}}
    TxnOpResult:
      type: object
      properties:
        entries: {type: array, items: {$ref: "#/components/schemas/StrongEntry"}, description: "the entries that were read, replaced or deleted"}
        deleted: {type: integer, format: int64, description: "number of keys deleted"}
        count: {type: integer, format: int64, description: "number of keys in the range, if TxnGet.Count was set"}
        more: {type: boolean, description: "Entries was truncated by a limit"}
        txn: {$ref: "#/components/schemas/TxnResult"}
    TxnResult:
      type: object
      required: [succeeded, results, version]
      properties:
        succeeded: {type: boolean}
        results: {type: array, items: {$ref: "#/components/schemas/TxnOpResult"}}
        version: {type: string}
    UpdateBody:
      type: object
      properties:
        changes: {type: array, items: {$ref: "#/components/schemas/ChangeBody"}}
    View:
      type: object
      required: [type, version]
      properties:
        type: {type: string}
        value: {}
        value_text: {type: string}
        bound: {type: integer, format: int64}
        bound_text: {type: string}
        rights: {type: integer, format: int64}
        rights_text: {type: string}
        len: {type: integer, format: int64}
        version: {type: string}
        modified: {type: string, format: date-time}
        expires: {type: string, format: date-time}
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64}
    VoterAdded:
      type: object
      required: [added, name]
      properties:
        added: {type: string}
        name: {type: string}
    VoterCount:
      type: object
      required: [name, wanted_voters]
      properties:
        name: {type: string}
        wanted_voters: {type: integer, format: int64}
    VoterRemoved:
      type: object
      required: [name, removed]
      properties:
        name: {type: string}
        removed: {type: string}
    VotersBody:
      type: object
      properties:
        voters: {type: integer, format: int64, description: "1, 3 or 5"}
    Written:
      type: object
      required: [version, token]
      properties:
        version: {type: string}
        token: {type: string}
