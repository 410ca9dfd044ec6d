openapi: 3.1.0
info:
  title: meshkv
  version: "1"
  summary: The HTTP API of every node.
  description: See docs/http.md for request bodies, responses and error codes. Each operation has a curl example.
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
          application/octet-stream: {}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT --data-binary world localhost:7951/v1/kv/demo/hello
    get:
      summary: Read a value
      operationId: getKv
      parameters:
        - $ref: "#/components/parameters/afterToken"
        - $ref: "#/components/parameters/siblings"
        - $ref: "#/components/parameters/consistency"
        - $ref: "#/components/parameters/revision"
      responses:
        "200": {description: The value, content: {application/octet-stream: {}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/kv/demo/hello
    head:
      summary: Read the version of a value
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
      operationId: getKeys
      parameters:
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/afterKey"
        - $ref: "#/components/parameters/values"
        - $ref: "#/components/parameters/siblings"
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
  /v1/past/{ks}:
    parameters:
      - $ref: "#/components/parameters/ks"
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List keys as they were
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
      operationId: getWatch
      parameters:
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/from"
        - $ref: "#/components/parameters/updatesOnly"
        - $ref: "#/components/parameters/types"
        - $ref: "#/components/parameters/only"
        - $ref: "#/components/parameters/notMine"
        - $ref: "#/components/parameters/exact"
      responses:
        "200": {description: Success, content: {application/x-ndjson: {schema: {$ref: "#/components/schemas/Event"}}}}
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
      operationId: postCounter
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/counter/demo/my-counter -d '{"add":5}'
    get:
      summary: Read a counter
      operationId: getCounter
      parameters:
        - $ref: "#/components/parameters/afterToken"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Typed"}}}}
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
      operationId: postFlag
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/flag/demo/my-flag -d '{"enable":true}'
    get:
      summary: Read a flag
      operationId: getFlag
      parameters:
        - $ref: "#/components/parameters/afterToken"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Typed"}}}}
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
      operationId: postBounded
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/bounded/demo/my-bounded -d '{"create":{"bound":0,"value":100}}'
    get:
      summary: Read a bounded counter
      operationId: getBounded
      parameters:
        - $ref: "#/components/parameters/afterToken"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Typed"}}}}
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
      operationId: postSet
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
        - $ref: "#/components/parameters/ttl"
        - $ref: "#/components/parameters/ephemeral"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/set/demo/my-set -d '{"add":["a","b"]}'
    get:
      summary: Read a set
      operationId: getSet
      parameters:
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/afterPosition"
        - $ref: "#/components/parameters/seen"
        - $ref: "#/components/parameters/element"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Typed"}}}}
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
      operationId: postMap
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
        - $ref: "#/components/parameters/ttl"
        - $ref: "#/components/parameters/ephemeral"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/map/demo/my-map -d '{"put":{"field":"text"}}'
    get:
      summary: Read a map
      operationId: getMap
      parameters:
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/afterPosition"
        - $ref: "#/components/parameters/seen"
        - $ref: "#/components/parameters/path"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Typed"}}}}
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
      operationId: postLog
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/log/demo/my-log -d '{"append":["text"]}'
    get:
      summary: Read a log
      operationId: getLog
      parameters:
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/afterPosition"
        - $ref: "#/components/parameters/seen"
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Typed"}}}}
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
      operationId: postUpdate
      parameters:
        - $ref: "#/components/parameters/durable"
        - $ref: "#/components/parameters/acks"
        - $ref: "#/components/parameters/afterToken"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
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
      operationId: postSession
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Session"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/session/locks -d '{"ttl":"5m"}'
    get:
      summary: List lease sessions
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
      operationId: postLock
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/lock/locks/job -d '{"session":"SESSION","wait":"10s"}'
    get:
      summary: List the holders and waiters of a lock
      operationId: getLock
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Lock"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/lock/locks/job
    delete:
      summary: Release a lock
      operationId: deleteLock
      parameters:
        - $ref: "#/components/parameters/session"
        - $ref: "#/components/parameters/token"
        - $ref: "#/components/parameters/requestId"
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: postElection
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Leader"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/election/locks/leader -d '{"session":"SESSION","value":"host-1","wait":"10s"}'
    get:
      summary: Read the current leader of an election
      operationId: getElection
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Leader"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/election/locks/leader
    put:
      summary: Change the value that the leader publishes
      operationId: putElection
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT localhost:7951/v1/election/locks/leader -d '{"token":TOKEN,"value":"host-2"}'
    delete:
      summary: Resign as the leader
      operationId: deleteElection
      parameters:
        - $ref: "#/components/parameters/session"
        - $ref: "#/components/parameters/token"
        - $ref: "#/components/parameters/requestId"
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: getElectionWatch
      responses:
        "200": {description: Success, content: {application/x-ndjson: {schema: {$ref: "#/components/schemas/Leader"}}}}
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
      operationId: postTxn
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: putPool
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT localhost:7951/v1/pool/locks/ports -d '{"first":10,"last":99}'
    post:
      summary: Allocate integers
      operationId: postPool
      parameters:
        - $ref: "#/components/parameters/requestId"
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/pool/locks/ports -d '{"size":1}'
    get:
      summary: List allocations
      operationId: getPool
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/pool/locks/ports
    delete:
      summary: Free integers, or remove the pool
      operationId: deletePool
      parameters:
        - $ref: "#/components/parameters/first"
        - $ref: "#/components/parameters/token"
        - $ref: "#/components/parameters/requestId"
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: putSession
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Session"}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT localhost:7951/v1/session/locks/SESSION
    delete:
      summary: Revoke a lease session, and release its locks, keys and allocations
      operationId: deleteSession
      parameters:
        - $ref: "#/components/parameters/requestId"
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/session/locks/SESSION
  /v1/keyspaces:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List keyspaces
      operationId: listKeyspaces
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: getKeyspacesSettings
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/keyspaces/demo/settings
    post:
      summary: Change the settings of an eventual keyspace
      operationId: postKeyspacesSettings
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: getKeyspacesStrong
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: postKeyspacesCheck
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: putKeyspacesVoters
      requestBody: {required: true, content: {application/json: {schema: {type: object, required: [voters], properties: {voters: {type: integer, enum: [1, 3, 5]}}}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: postKeyspacesVoters
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/keyspaces/locks/voters/host-4
    delete:
      summary: Remove a voter from a strong keyspace
      operationId: deleteKeyspacesVoters
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: postKeyspacesRecover
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/keyspaces/locks/recover -d '{"survivor":"host-1"}'
  /v1/recover:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Recover every Raft group that has lost its quorum
      operationId: postRecover
      requestBody:
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: postServersDecommission
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/servers/host-4/decommission
    delete:
      summary: Allow replicas on a decommissioned server again
      operationId: deleteServersDecommission
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: getDigest
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: getKeyspaces
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/keyspaces/demo
    post:
      summary: Create a strong keyspace; join or leave an eventual one
      operationId: postKeyspaces
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/keyspaces/locks -d '{"mode":"strong","voters":1}'
    delete:
      summary: Remove a keyspace at every node, permanently
      operationId: deleteKeyspaces
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: putService
      requestBody:
        content:
          application/json: {schema: {$ref: "#/components/schemas/Service"}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: >-
            curl -X PUT -d '{"name":"web","port":8080}' localhost:7951/v1/local/services/web-1
    delete:
      summary: Deregister a service
      operationId: deleteService
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/local/services/web-1
  /v1/local/services:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List this node's services
      operationId: getLocalServices
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: putCheck
      parameters:
        - {name: service, in: query, description: "The ID of the instance; without it, the check belongs to the node", schema: {type: string}}
      requestBody:
        content:
          application/json: {schema: {$ref: "#/components/schemas/HealthCheck"}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: >-
            curl -X PUT -d '{"ttl":"30s"}' localhost:7951/v1/local/checks/disk
    post:
      summary: Update a TTL check
      operationId: postCheck
      requestBody:
        content:
          application/json: {schema: {type: object, properties: {status: {$ref: "#/components/schemas/CheckStatus"}, output: {type: string}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: >-
            curl -d '{"status":"warning","output":"90% full"}' localhost:7951/v1/local/checks/disk
    delete:
      summary: Deregister a health check
      operationId: deleteCheck
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/local/checks/disk
  /v1/local/maintenance:
    parameters:
      - $ref: "#/components/parameters/timeout"
    put:
      summary: Start the maintenance of this node
      operationId: putNodeMaintenance
      parameters:
        - {name: reason, in: query, description: Why the maintenance takes place, schema: {type: string}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT localhost:7951/v1/local/maintenance
    delete:
      summary: End the maintenance of this node
      operationId: deleteNodeMaintenance
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: putMaintenance
      parameters:
        - {name: reason, in: query, description: Why the maintenance takes place, schema: {type: string}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: >-
            curl -X PUT -d '{}' localhost:7951/v1/local/services/db --next -X PUT localhost:7951/v1/local/maintenance/db
    delete:
      summary: End the maintenance of an instance
      operationId: deleteMaintenance
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/local/maintenance/db
  /v1/services:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List services
      operationId: getServices
      parameters:
        - $ref: "#/components/parameters/tag"
        - $ref: "#/components/parameters/status"
        - $ref: "#/components/parameters/node"
        - $ref: "#/components/parameters/address"
        - $ref: "#/components/parameters/index"
        - $ref: "#/components/parameters/wait"
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: getService
      parameters:
        - $ref: "#/components/parameters/tag"
        - $ref: "#/components/parameters/status"
        - $ref: "#/components/parameters/node"
        - $ref: "#/components/parameters/address"
        - $ref: "#/components/parameters/index"
        - $ref: "#/components/parameters/wait"
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl 'localhost:7951/v1/services/web?status=passing'
  /v1/instances:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List the instances of all services
      operationId: getInstances
      parameters:
        - $ref: "#/components/parameters/tag"
        - $ref: "#/components/parameters/status"
        - $ref: "#/components/parameters/node"
        - $ref: "#/components/parameters/address"
        - $ref: "#/components/parameters/index"
        - $ref: "#/components/parameters/wait"
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl 'localhost:7951/v1/instances?node=host-1'
  /v1/hold:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Keep a key or a service for as long as the request is open
      operationId: postHold
      parameters:
        - {name: stream, in: query, description: "The body stays open for keepalives, and its end removes the entry", schema: {type: boolean}}
      requestBody:
        content:
          application/json: {schema: {type: object, properties: {service: {$ref: "#/components/schemas/Service"}, keyspace: {type: string}, key: {type: string}, key_b64: {type: string}, value: {type: string}, value_b64: {type: string}}}}
      responses:
        "200": {description: A stream of events, content: {application/x-ndjson: {}}}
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
      operationId: getMembers
      parameters:
        - {name: member, in: query, description: Return this member's response instead of the target node's, schema: {type: string}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/members
  /v1/status:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: Read the status of the node
      operationId: getStatus
      parameters:
        - {name: member, in: query, description: Return this member's response instead of the target node's, schema: {type: string}}
      responses:
        "200":
          description: "The status: docs/metrics.md lists all its fields"
          content:
            application/json:
              schema:
                type: object
                properties:
                  problems: {type: array, description: Empty without admin permission, items: {$ref: "#/components/schemas/Problem"}}
                  warnings: {type: array, description: "The same problems, each as one sentence", items: {type: string}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/status
  /v1/sign-in:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Create a one-time sign-in code for the web UI
      operationId: postSignIn
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/sign-in
    put:
      summary: Sign a browser in with a code
      operationId: putSignIn
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X PUT localhost:7951/v1/sign-in -d '{"code":"CODE"}'
    get:
      summary: Read the caller's identity and permissions
      operationId: getSignIn
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/v1/sign-in
    delete:
      summary: Sign a browser out
      operationId: deleteSignIn
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/sign-in
  /v1/leave:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Leave the cluster permanently, and stop
      operationId: postLeave
      parameters:
        - {name: force, in: query, description: Leave even if data is lost, schema: {type: boolean}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: postMembersForceLeave
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: postMembersRevoke
      parameters:
        - {name: force, in: query, description: "Revoke even an unknown name, or a voter that a quorum needs", schema: {type: boolean}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/members/host-4/revoke
  /v1/clients:
    parameters:
      - $ref: "#/components/parameters/timeout"
    get:
      summary: List clients and their permissions
      operationId: listClients
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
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
      operationId: postClients
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/clients/web -d '{"read":["demo"],"token":true}'
    delete:
      summary: Remove a client with its permissions and access tokens
      operationId: deleteClients
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X DELETE localhost:7951/v1/clients/web
  /v1/join-tokens:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Create a join token
      operationId: postJoinTokens
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/join-tokens -d '{"valid":"1h"}'
  /v1/authority/renew:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Start a routine CA rotation
      operationId: postAuthorityRenew
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/authority/renew
  /v1/authority/replace:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Start a CA rotation after the theft of a server
      operationId: postAuthorityReplace
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/authority/replace
  /v1/authority/finish:
    parameters:
      - $ref: "#/components/parameters/timeout"
    post:
      summary: Finish a CA rotation, and stop trusting the previous CA
      operationId: postAuthorityFinish
      responses:
        "200": {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl -X POST localhost:7951/v1/authority/finish
  /livez:
    get:
      summary: Liveness probe
      operationId: getLivez
      responses:
        "200": {description: A plain-text response, content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/livez
  /readyz:
    get:
      summary: Readiness probe
      operationId: getReadyz
      parameters:
        - $ref: "#/components/parameters/verbose"
      responses:
        "200": {description: A plain-text response, content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl 'localhost:7951/readyz?verbose'
  /safe-to-stop:
    get:
      summary: Report whether the next server can be taken down
      operationId: getSafeToStop
      responses:
        "200": {description: It is safe, content: {text/plain: {}}}
        "503": {description: It is not safe; one reason per line, content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Error"}
      x-codeSamples:
        - lang: Shell
          source: curl localhost:7951/safe-to-stop
  /metrics:
    get:
      summary: Prometheus metrics
      operationId: getMetrics
      responses:
        "200": {description: A plain-text response, content: {text/plain: {}}}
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
    acks: {name: acks, in: query, description: "Wait until this many members have the write: local, quorum, all or a number", schema: {type: string}}
    afterToken: {name: after, in: query, description: First wait until the node has the writes in this consistency token, schema: {type: string}}
    seen: {name: seen, in: query, description: First wait until the node has the writes in this consistency token, schema: {type: string}}
    ttl: {name: ttl, in: query, description: "Expire the entry after this duration, such as 30s", schema: {type: string}}
    ephemeral: {name: ephemeral, in: query, description: Keep the entry visible only while the node that serves the request is alive, schema: {type: boolean}}
    ifVersion: {name: if-version, in: query, description: Write only if the key has this version (strong keyspaces), schema: {type: string}}
    hideSiblings: {name: hide-siblings, in: query, description: Keep older concurrent values hidden after the entry has expired, schema: {type: boolean}}
    ifAbsent: {name: if-absent, in: query, description: Write only if the key does not exist (strong keyspaces), schema: {type: boolean}}
    guard: {name: guard, in: query, description: "Write only if the lock is held with the fencing token, given as TOKEN:LOCK (strong keyspaces)", schema: {type: string}}
    boundTo: {name: session, in: query, description: Delete the key when this lease session expires or is revoked (strong keyspaces), schema: {type: string}}
    requestId: {name: request-id, in: query, description: "A unique ID that makes the request safe to retry (strong keyspaces)", schema: {type: string}}
    siblings: {name: siblings, in: query, description: Include concurrent values, schema: {type: boolean}}
    consistency: {name: consistency, in: query, description: "local reads this node's replica; linearizable is the default for strong keyspaces, and requires one", schema: {type: string}}
    revision: {name: revision, in: query, description: Read the state at this revision (strong keyspaces), schema: {type: integer}}
    prefix: {name: prefix, in: query, description: Only keys with this prefix, schema: {type: string}}
    limit: {name: limit, in: query, description: The maximum number of results, schema: {type: integer}}
    pastAt: {name: at, in: query, description: "A duration ago, or a timestamp with a zone. Required without a cursor", schema: {type: string}}
    pastSince: {name: since, in: query, description: "A duration ago, or a timestamp with a zone. Required without a cursor", schema: {type: string}}
    pastCursor: {name: cursor, in: query, description: The next field of the previous page, schema: {type: string}}
    afterKey: {name: after, in: query, description: Only keys that sort after this key, schema: {type: string}}
    afterPosition: {name: after, in: query, description: The next field of the previous page, schema: {type: string}}
    values: {name: values, in: query, description: Include the values, schema: {type: boolean}}
    local: {name: local, in: query, description: Do not forward the request if this node lacks the keyspace, schema: {type: boolean}}
    from: {name: from, in: query, description: Resume after the event with this cursor, schema: {type: string}}
    updatesOnly: {name: updates-only, in: query, description: Skip the initial snapshot, schema: {type: boolean}}
    types: {name: types, in: query, description: Only keys of these data types, schema: {type: string}}
    only: {name: only, in: query, description: "Only these kinds of changes: put, deleted, expired, owner-failed", schema: {type: string}}
    notMine: {name: not-mine, in: query, description: Omit changes that were made at this node, schema: {type: boolean}}
    exact: {name: exact, in: query, description: Fail with 410 compacted instead of sending a resync event (strong keyspaces), schema: {type: boolean}}
    element: {name: element, in: query, description: Test whether the set contains this element, schema: {type: string}}
    path: {name: path, in: query, description: A field of the map, schema: {type: string}}
    session: {name: session, in: query, description: The lease session that holds the lock or leadership, schema: {type: string}}
    token: {name: token, in: query, description: "The fencing token of the lock or leadership, or the allocation token of the block", schema: {type: integer}}
    first: {name: first, in: query, description: The first integer of the block, schema: {type: integer}}
    serviceId: {name: id, in: path, required: true, description: The ID of the service instance or check; it may contain slashes, schema: {type: string}}
    tag: {name: tag, in: query, description: Only instances with all of these tags, schema: {type: array, items: {type: string}}}
    status: {name: status, in: query, description: "Only instances with one of these statuses: passing, warning, critical", schema: {type: string}}
    node: {name: node, in: query, description: Only instances at this node, schema: {type: string}}
    address: {name: address, in: query, description: Only instances with this address, schema: {type: string}}
    index: {name: index, in: query, description: Wait until the result has another index than this one, schema: {type: integer}}
    wait: {name: wait, in: query, description: "How long to wait for another index, such as 1m", schema: {type: string}}
    verbose: {name: verbose, in: query, description: "Also list the node's warnings, and the reasons why it is not ready", schema: {type: boolean}}
    timeout: {name: timeout, in: query, description: "The request timeout, such as 5s", schema: {type: string}}
  responses:
    Error:
      description: "An error: docs/http.md lists the codes"
      content:
        application/json:
          schema:
            type: object
            required: [error]
            properties:
              error:
                type: object
                required: [code, message]
                properties:
                  code: {type: string}
                  message: {type: string}
                  acked: {type: integer}
                  want: {type: integer}
  schemas:
    Problem:
      type: object
      required: [code, cause]
      properties:
        code: {type: string, description: "The kind of problem: docs/troubleshooting.md lists the codes"}
        subject: {type: string, description: "Distinguishes problems with the same code, for example by naming a member or a keyspace"}
        nodes: {type: array, description: "The nodes concerned, unless that is only the reporting node", items: {type: string}}
        cause: {type: string, description: What is wrong}
        fix: {type: string, description: What to do}
    CheckStatus: {type: string, enum: [passing, warning, critical]}
    Service:
      type: object
      properties:
        name: {type: string}
        id: {type: string}
        tags: {type: array, items: {type: string}}
        address: {type: string}
        port: {type: integer}
        meta: {type: object, additionalProperties: {type: string}}
        weights: {type: object, properties: {passing: {type: integer}, warning: {type: integer}}}
        checks: {type: array, items: {$ref: "#/components/schemas/HealthCheck"}}
    HealthCheck:
      type: object
      description: Exactly one of ttl, http, tcp and grpc is required. Durations are strings such as 10s.
      properties:
        status: {$ref: "#/components/schemas/CheckStatus"}
        header: {type: object, additionalProperties: {type: array, items: {type: string}}}
        id: {type: string}
        name: {type: string}
        notes: {type: string}
        ttl: {type: string}
        http: {type: string}
        method: {type: string}
        body: {type: string}
        tls_server_name: {type: string}
        tcp: {type: string}
        grpc: {type: string}
        grpc_use_tls: {type: boolean}
        interval: {type: string}
        timeout: {type: string}
        deregister_critical_after: {type: string}
        tls_skip_verify: {type: boolean}
        disable_redirects: {type: boolean}
        success_before_passing: {type: integer}
        failures_before_critical: {type: integer}
    Written:
      type: object
      properties:
        version: {type: string}
        token: {type: string, description: A consistency token. Pass it as after to read this write at another node}
    Deleted:
      type: object
      required: [deleted]
      properties:
        deleted: {type: boolean}
        version: {type: string}
        token: {type: string}
    Entry:
      type: object
      properties:
        key: {type: string}
        key_b64: {type: string, contentEncoding: base64, description: Replaces key if the key is not valid UTF-8}
        value: {type: string, contentEncoding: base64}
        version: {type: string}
        origin: {type: string, description: The node that accepted the write}
        modified: {type: string, format: date-time}
        expires: {type: string, format: date-time}
        ephemeral: {type: boolean}
        type: {type: string, description: The data type}
        siblings: {type: array, items: {type: object}}
    Event:
      type: object
      required: [type]
      properties:
        type: {type: string, description: "put, delete, synced, resync, heartbeat or error"}
        entry: {$ref: "#/components/schemas/Entry"}
        prev: {$ref: "#/components/schemas/Entry"}
        reason: {type: string, description: "deleted, expired or owner-failed"}
        cursor: {type: string}
        more: {type: boolean, description: The next event belongs to the same transaction}
    History:
      type: object
      properties:
        keyspace: {type: string}
        key: {type: string}
        node: {type: string}
        since: {type: string, format: date-time}
        events: {type: array, items: {type: object}}
        more: {type: boolean}
    Past:
      type: object
      properties:
        node: {type: string}
        at: {type: string, format: date-time}
        now: {type: string, format: date-time}
        late: {type: integer}
        gap: {type: string}
        from: {type: string, format: date-time}
        entry: {$ref: "#/components/schemas/Entry"}
        contents: {type: array, items: {type: object}}
        changes: {type: array, items: {type: object}}
        next: {type: string}
    Typed:
      type: object
      properties:
        key: {type: string}
        type: {type: string}
        value: {}
        version: {type: string}
        modified: {type: string, format: date-time}
        expires: {type: string, format: date-time}
        next: {type: string, description: Pass this as after to get the next page}
    Session:
      type: object
      properties:
        id: {type: string}
        ttl: {type: string}
    Leader:
      type: object
      properties:
        leader: {type: string, description: The leader's lease session; empty if there is no leader}
        value: {type: string}
        token: {type: integer, description: The leader's fencing token}
        known: {type: boolean}
    HolderDetails:
      type: object
      description: Optional diagnostics about a session or a lock holder. Older nodes and clients do not report them.
      properties:
        host: {type: string, description: "The host name that the client reported, or the address of an HTTP caller"}
        process: {type: string, description: "The client's process, as name[pid]"}
        client: {type: string, description: The authenticated client that created the session (secured clusters)}
        since: {type: string, format: date-time, description: When the lock was granted or the session was created}
    Sessions:
      type: object
      properties:
        sessions: {type: array, items: {allOf: [{$ref: "#/components/schemas/Session"}, {$ref: "#/components/schemas/HolderDetails"}]}}
        total: {type: integer}
    Holder:
      allOf:
        - $ref: "#/components/schemas/HolderDetails"
        - type: object
          properties:
            session: {type: string}
            token: {type: integer, description: The fencing token}
            mode: {type: string}
            value: {type: string}
    Lock:
      type: object
      properties:
        name: {type: string}
        holders: {type: array, items: {$ref: "#/components/schemas/Holder"}}
        waiting: {type: array, items: {$ref: "#/components/schemas/Holder"}}
    Locks:
      type: object
      properties:
        locks: {type: array, items: {$ref: "#/components/schemas/Lock"}}
        after: {type: string, description: Pass this as after to get the next page}
