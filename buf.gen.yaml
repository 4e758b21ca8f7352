version: v2
clean: true
# The two files that write-contracts.mjs makes say the same as their sources, whose code serves both.
inputs:
  - directory: proto
    exclude_paths: [proto/roundhouse/v1/cluster.proto, proto/roundhouse/v1/log.proto]
  - directory: proto-internal
plugins:
  - local: ./node_modules/.bin/protoc-gen-ts_proto
    out: src/base/gen
    strategy: all
    opt:
      - outputServices=grpc-js
      - esModuleInterop=true
      - importSuffix=.js
      - env=node
      - forceLong=bigint
      - useExactTypes=false
      - oneof=unions-value
      - outputJsonMethods=false
      - exportCommonSymbols=false
      - removeEnumPrefix=true
      - unrecognizedEnum=false
      - enumsAsLiterals=true
      - useDate=false
      - Mroundhouse/v1/log.proto=../../log/v1/log.js
