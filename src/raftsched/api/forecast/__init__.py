"""ForecastService: predicts the upcoming load, the effects of DST changes, and the effect of changing a schedule."""
