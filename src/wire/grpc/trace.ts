import { Trace } from '../../cluster/node/slow-log/trace.ts'
import type { Call } from './call.ts'

export const traceOf = ({ connection, principal }: Pick<Call<unknown>, 'connection' | 'principal'>): Trace =>
  new Trace('grpc', connection.from, principal.user, '', connection.costs)
