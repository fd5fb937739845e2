# Rules for `make lint WHAT=proto`. baseline.binpb holds the protos that changes are compared with; `make generate WHAT=baseline` writes it.
version: v2
lint:
  use:
    - STANDARD
  # The API names its services without a suffix, and its methods return the resource itself (AIP-131).
  except:
    - SERVICE_SUFFIX
    - RPC_REQUEST_STANDARD_NAME
    - RPC_RESPONSE_STANDARD_NAME
    - RPC_REQUEST_RESPONSE_UNIQUE
breaking:
  use:
    - FILE
  # No client generates code from these. The Makefile checks them with the WIRE rules.
  ignore:
    - postrider/internal
