import '../../../support/simulated-time.ts'
import { describe } from 'node:test'
import { connect } from '../../../../src/client/client.ts'
import { testClients } from './clients.ts'

describe('across two doublings', () => testClients(async () => connect))
