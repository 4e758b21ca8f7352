/**
 * The APIs of features that Roundhouse lacks. Many clients send requests without reading ApiVersions, and a closed connection
 * tells them nothing. A request for a list therefore gets an empty one, and any other an error that names the cause.
 */
import { type Api, defineApi } from '../api.ts'
import type { ApiSchema, RequestOf, ResponseOf } from '../codec/message.ts'
import { array, int8, int16, int32, nullableString } from '../codec/schema.ts'
import { errorCodes, type Failure, type KafkaError } from '../errors.ts'

export const throttleTimeMs = int32.default(0)
export const failureFields = { errorCode: int16, errorMessage: nullableString }
/** A list that is always empty, so the type of its elements does not matter. */
export const emptyList = array(int8).default([])

type Respond<Schema extends ApiSchema, Outcome> = (
  request: RequestOf<Schema>,
  outcome: Outcome,
) => ResponseOf<Schema>

/** Defines an API that always fails. The cause is also logged, because some responses have no field for a message. */
export function failing<Schema extends ApiSchema>(
  schema: Schema,
  cause: () => KafkaError,
  respond: Respond<Schema, Failure>,
): Api {
  return defineApi(schema, {
    resource: 'cluster',
    handle(_, { connection }) {
      const error = cause()
      connection.report(schema.name, error.message)
      throw error
    },
    reject: respond,
  })
}

/** Defines an API that finds nothing. It fails only if the caller is not admitted. */
export function finding<Schema extends ApiSchema>(
  schema: Schema,
  respond: Respond<Schema, { readonly errorCode: number; readonly errorMessage: string | null }>,
): Api {
  return defineApi(schema, {
    resource: 'cluster',
    handle: request => respond(request, { errorCode: errorCodes.NONE, errorMessage: null }),
    reject: respond,
  })
}
