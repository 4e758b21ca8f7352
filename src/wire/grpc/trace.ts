import { Trace } from '../../cluster/node/slow-log/trace.ts'
import type { Call } from './call.ts'

export const traceOf = ({
  connection,
  principal,
  memory,
}: Pick<Call<unknown>, 'connection' | 'principal' | 'memory'>): Trace =>
  new Trace('grpc', connection.from, principal.user, '', memory.costs)
