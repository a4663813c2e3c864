import { testPowerCuts } from '../../support/power-cut-rows.js';

testPowerCuts('10.0');
