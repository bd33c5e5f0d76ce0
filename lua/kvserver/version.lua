return "0.5.0"
