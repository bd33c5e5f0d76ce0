return "0.6.0"
