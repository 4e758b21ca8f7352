import { radiusCommand } from './radius.ts'

export const georadiusRo = radiusCommand('GEORADIUS_RO', 'position', '3.2.10')
